package goredis

import (
	"iter"
	"reflect"

	"github.com/redis/go-redis/v9"
)

// Unwrap yields the client, and then each client that it wraps, from the outside in. A wrapper is a struct that embeds a
// client, or go-redis's AutoPipeliner, which has it in the private field "pipeliner".
//
// It prevents a wrapper from hiding a client that needs other treatment, such as a cluster's. If the field changes, an
// AutoPipeliner is refused: see IsUnknownClient.
func Unwrap(client redis.UniversalClient) iter.Seq[redis.UniversalClient] {
	return func(yield func(redis.UniversalClient) bool) {
		const deepest = 16 // bounds the loop, as a wrapper may embed itself
		for range deepest {
			if !yield(client) || isNil(client) {
				return
			}
			inner, found := embeddedClient(client)
			if !found {
				return
			}
			client = inner
		}
	}
}

// embeddedClient returns the client that a wrapper has, if any, even through an unexported struct.
func embeddedClient(client redis.UniversalClient) (redis.UniversalClient, bool) {
	v := reflect.Indirect(reflect.ValueOf(client))
	if v.Kind() != reflect.Struct {
		return nil, false
	}
	for _, field := range reflect.VisibleFields(v.Type()) {
		embeds := field.Anonymous && field.Type.Implements(reflect.TypeFor[redis.UniversalClient]())
		if !embeds && (field.Name != "pipeliner" || !isGoRedisType(v.Type())) {
			continue
		}
		if inner, err := v.FieldByIndexErr(field.Index); err == nil {
			if inner := exposePointer(inner); inner.CanInterface() {
				c, ok := inner.Interface().(redis.UniversalClient)
				return c, ok || embeds
			}
		}
	}
	return nil, false
}

// exposePointer makes a pointer in an unexported interface field accessible to reflection. Other fields are returned as
// they are.
func exposePointer(field reflect.Value) reflect.Value {
	if field.CanInterface() || field.Kind() != reflect.Interface || field.Elem().Kind() != reflect.Pointer {
		return field
	}
	return reflect.NewAt(field.Elem().Type().Elem(), field.Elem().UnsafePointer())
}

// IsNil reports whether client, or a client that it wraps, is nil or holds a nil pointer.
//
// It prevents a panic at the first request. It relies on Unwrap alone.
func IsNil(client redis.UniversalClient) bool {
	for c := range Unwrap(client) {
		if isNil(c) {
			return true
		}
	}
	return false
}

func isNil(client redis.UniversalClient) bool {
	return client == nil || (reflect.ValueOf(client).Kind() == reflect.Pointer && reflect.ValueOf(client).IsNil())
}

// IsUnknownClient reports whether client has a type of go-redis other than Client, ClusterClient and Ring.
//
// It prevents two holders of one lock: a new kind of client may switch between databases. If go-redis declares such a type
// in another package, it passes for a user's wrapper.
func IsUnknownClient(client redis.UniversalClient) bool {
	switch client.(type) {
	case nil, *redis.Client, *redis.ClusterClient, *redis.Ring:
		return false
	}
	return isGoRedisType(reflect.TypeOf(client))
}

// packagePath is the path of go-redis's package.
var packagePath = reflect.TypeFor[redis.Client]().PkgPath()

func isGoRedisType(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.PkgPath() == packagePath
}

// SubscribesLikeRing reports whether client is a redis.Ring, however it is wrapped. It prepares a subscription without
// channels. A Ring chooses the server by channel, so it returns a subscription that only holds an error, in the private
// field "stickyErr". Other clients send nothing for such a subscription. A panic of a wrapper counts as a Ring's refusal.
//
// It prevents two holders of one lock: a Ring moves keys when a server is down. If go-redis changes, a Ring that Unwrap
// cannot find is accepted.
func SubscribesLikeRing(client redis.UniversalClient) (yes bool) {
	defer func() { yes = yes || recover() != nil }()
	subscription := client.Subscribe(NoRedial)
	_ = subscription.Close()
	failed := reflect.ValueOf(subscription).Elem().FieldByName("stickyErr") // calling a method would take a connection
	return failed.IsValid() && !failed.IsNil()
}
