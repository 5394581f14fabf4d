package goredis

import (
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"
)

// HooksOf returns the hooks of a Client or a ClusterClient, from the private field "hooksMixin". The result is nil for
// another type.
//
// It prevents a manager from being made on a client whose hooks rewrite keys, and serves WithTimeout. If go-redis keeps the
// hooks elsewhere, the result is nil: such a client is accepted, and its requests fail instead. No version makes it
// needless.
func HooksOf(client redis.UniversalClient) (hooks []redis.Hook) {
	switch client.(type) {
	case *redis.Client, *redis.ClusterClient:
	default:
		return nil
	}
	defer func() { _ = recover() }()
	expose := func(field reflect.Value) reflect.Value {
		return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
	}
	holder := reflect.ValueOf(client).Elem().FieldByName("hooksMixin")
	if state := holder.FieldByName("state"); state.IsValid() { // an atomic.Pointer, from 9.22 on
		holder = expose(state).MethodByName("Load").Call(nil)[0].Elem()
	}
	return expose(holder.FieldByName("slice")).Interface().([]redis.Hook)
}

// WithTimeout is Client.WithTimeout, but the copy always has the client's hooks.
//
// It prevents requests from bypassing the application's hooks, which the copy lacks before 9.24. If a later version drops
// them again, tracing and metrics miss the library's requests. It is needless from 9.24 on.
func WithTimeout(c *redis.Client, timeout time.Duration) *redis.Client {
	bounded := c.WithTimeout(timeout)
	if minor < 24 {
		for _, hook := range HooksOf(c) {
			bounded.AddHook(hook)
		}
	}
	return bounded
}
