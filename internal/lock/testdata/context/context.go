// Package context is a program's own package, whose types have the same names as those of the standard library.
package context

import "context"

type inner = context.Context

type (
	valueCtx  struct{ inner }
	cancelCtx struct{ inner }
)

// Namesakes returns children of parent whose types are named as standard ones are.
func Namesakes(parent context.Context) []context.Context {
	return []context.Context{&valueCtx{parent}, &cancelCtx{parent}}
}
