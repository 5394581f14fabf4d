package server

import (
	"context"
	"reflect"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/pubsub"
)

// IsNil reports whether client is nil or holds a nil pointer.
func IsNil(client redis.UniversalClient) bool {
	return client == nil || reflect.ValueOf(client).Kind() == reflect.Pointer && reflect.ValueOf(client).IsNil()
}

// IsRing reports whether client is a redis.Ring, even if wrapped in another type. It looks for a method that only a
// Ring has. If a wrapper hides that, it prepares a subscription without channels. A Ring chooses the server by channel,
// so it panics or, from go-redis 9.24 on, returns a subscription that only holds an error. Other clients send nothing
// for such a subscription.
func IsRing(client redis.UniversalClient) (yes bool) {
	switch client.(type) {
	case *redis.Client, Cluster:
		return false
	case interface{ SetAddrs(map[string]string) }:
		return true
	}
	defer func() { yes = yes || recover() != nil }()
	subscription := client.Subscribe(pubsub.Once)
	_ = subscription.Close()
	failed := reflect.ValueOf(subscription).Elem().FieldByName("stickyErr") // calling a method would take a connection
	return failed.IsValid() && !failed.IsNil()
}

// A Cluster is what the library needs of redis.ClusterClient.
type Cluster interface {
	redis.UniversalClient
	MasterForKey(ctx context.Context, key string) (*redis.Client, error)
	ForEachMaster(ctx context.Context, f func(context.Context, *redis.Client) error) error
	ReloadState(ctx context.Context)
}
