package internal

import (
	"fmt"
	"go/ast"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// options has the types that do not change after parsing.
var options = []string{"lock.Options", "lock.LockOptions", "notify.BreakRequest", "keyspace.Settings", "pubsub.Options"}

// exceptions has the findings that are allowed, each with its reason.
var exceptions = map[string]string{
	"redlock.retry creates a timer that takes the mutex": "it leaves by UnlockMuAndSend, as Close may have stopped the senders",
}

// The library keeps four rules, so that a reader can tell who may change what:
//
//  1. Options do not change after parsing.
//  2. There is no init function.
//  3. Only the package base creates timers that take the mutex.
//  4. Only pipeline/exchange.go gives commands to go-redis, apart from those of a subscription.
//
// The test sees assignments, delete and clear. It does not follow the address of a field, or a copy of a map or slice.
func TestLibraryKeepsItsRules(t *testing.T) {
	found := loadLibrary(t).findings()
	for _, finding := range slices.Sorted(maps.Keys(found)) {
		if exceptions[finding] == "" {
			t.Errorf("%s: %s", found[finding], finding)
		}
	}
	for exception := range exceptions {
		if found[exception] == "" {
			t.Errorf("this exception is not needed: %s", exception)
		}
	}
}

// Each rule finds what breaks it, and nothing else.
func TestRulesFindWhatBreaksThem(t *testing.T) {
	p := newProgram(t, "time")
	p.add(t, module+"/internal/base", p.parse(t, "base.go", `package base
		import "time"
		type Monitor struct{}
		func (m *Monitor) Lock() {}
		func (m *Monitor) After() { time.AfterFunc(0, m.Lock) }`))
	p.add(t, module+"/internal/lock", p.parse(t, "lock.go", `package lock
		type Options struct{ N int }
		type Lease struct{ N int; Opts Options }
		func (l *Lease) own() { l.N++ }
		func (l *Lease) amend() { l.Opts.N = 1 }
		func local() { var o Options; o.N = 1; _ = o }
		func option(o *Options) { o.N = 1 }`))
	p.add(t, module+"/redis", p.parse(t, "redis.go", `package redis
		type Client struct{}
		type StringCmd struct{}
		func (c *Client) Get() *StringCmd { return nil }
		func (c *Client) Pipeline() {}
		func (c *Client) Options() {}`))
	p.add(t, module+"/internal/leader", p.parse(t, "leader.go", `package leader
		import "`+module+`/redis"
		func read(c *redis.Client) { c.Get() }
		func batch(c *redis.Client) { c.Pipeline() }
		func look(c *redis.Client) { c.Options() }`))
	p.add(t, module+"/internal/queue", p.parse(t, "queue.go", `package queue
		import ("time"; "`+module+`/internal/base")
		type ticket struct{ mu base.Monitor }
		func init() {}
		func (t *ticket) tick() { t.mu.Lock() }
		func (t *ticket) timer() { time.AfterFunc(0, func() { t.tick() }) }
		func unknown(f func()) { time.AfterFunc(0, f) }
		func harmless(c chan int) { time.AfterFunc(0, func() { close(c) }) }`))
	require.ElementsMatch(t, []string{
		"lock.amend changes options: lock.Options.N",
		"leader.read gives a command to go-redis",
		"leader.batch gives a command to go-redis",
		"queue.init is an init function",
		"queue.timer creates a timer that takes the mutex",
		"queue.unknown creates a timer that takes the mutex",
	}, slices.Collect(maps.Keys(p.findings())))
}

// findings returns what breaks the rules, each with its last position.
func (p *program) findings() map[string]string {
	found := make(map[string]string)
	for _, d := range p.decls {
		name := "var"
		report := func(at ast.Node, what string) {
			if what != "" {
				found[fmt.Sprintf("%s.%s %s", d.pkg.Name(), name, what)] = p.files.Position(at.Pos()).String()
			}
		}
		if f, ok := d.Decl.(*ast.FuncDecl); ok {
			if name = f.Name.Name; name == "init" && f.Recv == nil {
				report(f, "is an init function")
			}
		}
		for node := range ast.Preorder(d.Decl) {
			switch n := node.(type) {
			case *ast.AssignStmt:
				for _, target := range n.Lhs {
					report(target, p.changedOption(target, false))
				}
			case *ast.IncDecStmt:
				report(n, p.changedOption(n.X, false))
			case *ast.CallExpr:
				switch f := p.objectOf(n.Fun).(type) {
				case *types.Builtin:
					if f.Name() == "delete" || f.Name() == "clear" {
						report(n, p.changedOption(n.Args[0], true))
					}
				case *types.Func:
					if sendsCommands(f) && !strings.HasSuffix(filepath.ToSlash(p.files.Position(n.Pos()).Filename), "pipeline/exchange.go") {
						report(n, "gives a command to go-redis")
					}
					if f.FullName() == "time.AfterFunc" && d.pkg.Name() != "base" && p.mayLock(n.Args[1], make(map[*types.Func]bool)) {
						report(n, "creates a timer that takes the mutex")
					}
				}
			}
		}
	}
	return found
}

// sendsCommands reports whether f is a method of go-redis that sends a command or makes a pipeline.
func sendsCommands(f *types.Func) bool {
	signature := f.Signature()
	if f.Pkg() == nil || f.Pkg().Name() != "redis" || signature.Recv() == nil {
		return false
	}
	returnsCommand := signature.Results().Len() > 0 && strings.HasSuffix(signature.Results().At(0).Type().String(), "Cmd")
	return returnsCommand || regexp.MustCompile(`Process$|Pipelined?$|^Watch$|^Conn$|^Exec$`).MatchString(f.Name())
}

// changedOption returns the finding if target, or its elements, are options that have been parsed, or "".
func (p *program) changedOption(target ast.Expr, elements bool) string {
	switch x := ast.Unparen(target).(type) {
	case *ast.IndexExpr:
		return p.changedOption(x.X, true)
	case *ast.SelectorExpr:
		v, selection := p.info.Uses[x.Sel].(*types.Var).Origin(), p.info.Selections[x]
		if selection == nil { // a variable of a package
			return ""
		}
		owner, root := p.owners[v], p.variable(x.X)
		switch {
		case root != nil && !selection.Indirect() && !elements: // it changes a copy
		case slices.Contains(options, owner):
			if root == nil || root.Kind() != types.ParamVar && root.Kind() != types.RecvVar { // parsing hands them over
				return "changes options: " + owner + "." + v.Name()
			}
		case !selection.Indirect():
			return p.changedOption(x.X, false) // the field is part of another
		}
	}
	return ""
}

// variable returns the local variable or parameter that e names, or nil.
func (p *program) variable(e ast.Expr) *types.Var {
	if id, ok := ast.Unparen(e).(*ast.Ident); ok {
		if v, ok := p.info.Uses[id].(*types.Var); ok && v.Kind() != types.PackageVar {
			return v
		}
	}
	return nil
}

// mayLock reports whether a timer's function takes the mutex, itself or through functions that it names. If it is a
// variable, that is assumed, except of a function that cancels a context.
func (p *program) mayLock(f ast.Node, seen map[*types.Func]bool) bool {
	if e, ok := f.(ast.Expr); ok {
		if v, ok := p.objectOf(e).(*types.Var); ok {
			return v.Type().String() != "context.CancelFunc"
		}
	}
	for node := range ast.Preorder(f) {
		id, _ := node.(*ast.Ident)
		called, ok := p.info.Uses[id].(*types.Func)
		if !ok || seen[called.Origin()] {
			continue
		}
		seen[called.Origin()] = true
		if strings.Contains(called.FullName(), "/base.Monitor).Lock") {
			return true
		}
		if body := p.bodies[called.Origin()]; body != nil && p.mayLock(body, seen) {
			return true
		}
	}
	return false
}
