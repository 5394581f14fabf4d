package goredis

import (
	"reflect"

	"github.com/redis/go-redis/v9"
)

// HooksOf returns the hooks of a Client or a ClusterClient, from the private field "hooksMixin". The result is nil for
// another type.
//
// It prevents a manager from being made on a client whose hooks rewrite keys. If go-redis keeps the hooks elsewhere, the
// result is nil: such a client is accepted, and its requests fail instead.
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
	state := reflect.ValueOf(client).Elem().FieldByName("hooksMixin").FieldByName("state") // an atomic.Pointer
	holder := expose(state).MethodByName("Load").Call(nil)[0].Elem()
	return expose(holder.FieldByName("slice")).Interface().([]redis.Hook)
}
