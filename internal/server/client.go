package server

import (
	"context"
	"reflect"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/pubsub"
)

func IsNil(client redis.UniversalClient) bool {
	return client == nil || reflect.ValueOf(client).Kind() == reflect.Pointer && reflect.ValueOf(client).IsNil()
}

// IsRing tells a redis.Ring, also in a client of another type: which has a method that
// only a Ring has; or, where none but those of a UniversalClient are to be seen, it
// cannot prepare a subscription to no channel, as by that it chooses the server. It
// panics, or from go-redis 9.24 on makes one that only has an error. All others send
// nothing for that.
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
	failed := reflect.ValueOf(subscription).Elem().FieldByName("stickyErr") // to ask it would take a connection
	return failed.IsValid() && !failed.IsNil()
}

// A Cluster is what the library needs of redis.ClusterClient.
type Cluster interface {
	redis.UniversalClient
	MasterForKey(ctx context.Context, key string) (*redis.Client, error)
	ForEachMaster(ctx context.Context, f func(context.Context, *redis.Client) error) error
	ReloadState(ctx context.Context)
}
