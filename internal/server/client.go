package server

import (
	"context"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// IsRing reports whether client is a redis.Ring, even if wrapped in another type. It looks for a method that only a Ring
// has. If a wrapper hides the method, it tests how the client subscribes.
func IsRing(client redis.UniversalClient) bool {
	for c := range goredis.Unwrap(client) {
		switch c.(type) {
		case *redis.Client, Cluster:
			return false
		case interface{ SetAddrs(map[string]string) }:
			return true
		}
	}
	return goredis.SubscribesLikeRing(client)
}

// unwrappedOptions is pipeline.OptionsOf for the outermost client that exposes its options. If no client does, it returns
// empty options.
func unwrappedOptions(client redis.UniversalClient) (*redis.Options, *redis.ClusterOptions) {
	for c := range goredis.Unwrap(client) {
		if o, cluster := pipeline.OptionsOf(c); o != nil {
			return o, cluster
		}
	}
	return new(redis.Options), nil
}

// NewBudget returns a budget for the connections of a client, which may be wrapped.
func NewBudget(client redis.UniversalClient) *pipeline.Budget {
	o, _ := unwrappedOptions(client)
	return pipeline.NewBudget(client, o)
}

// UsesSentinel reports whether a client follows Sentinel, and whether it does so as a cluster client.
func UsesSentinel(client redis.UniversalClient) (follows, asCluster bool) {
	o, cluster := unwrappedOptions(client)
	asCluster = goredis.IsSentinelCluster(cluster)
	return asCluster || goredis.IsSentinel(o), asCluster
}

// HasUser reports whether a client may log in as another user than the default one.
func HasUser(client redis.UniversalClient) bool {
	o, _ := unwrappedOptions(client)
	hasProvider := o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	return o.Username != "" || hasProvider
}

// AsCluster returns the cluster client that client is or embeds, or nil.
func AsCluster(client redis.UniversalClient) Cluster {
	for c := range goredis.Unwrap(client) {
		if cluster, ok := c.(Cluster); ok {
			return cluster
		}
	}
	return nil
}

// ValidateClient rejects a client with which two callers could hold one lock: a redis.MultiDBClient, an unknown client type of
// go-redis, which may also switch databases, and a client whose hooks rewrite keys. It looks through wrappers. name is what
// the error calls the client.
func ValidateClient(name string, client redis.UniversalClient) error {
	for c := range goredis.Unwrap(client) {
		if _, ok := c.(interface{ ActiveDatabaseID() int }); ok {
			return errs.Invalid("%s is a %T, which chooses among several databases: two processes may choose differently "+
				"and both get a lock; pass a client of one database", name, c)
		}
		if pipeline.RewritesKeys(c) {
			return errs.Invalid("%s: %v", name, protocol.ErrKeyRewritten)
		}
		client = c
	}
	if goredis.IsUnknownClient(client) {
		return errs.Invalid("%s is a %T, which this release does not know: pass a *redis.Client or a *redis.ClusterClient", name, client)
	}
	return nil
}

// A Cluster is what the library needs of redis.ClusterClient.
type Cluster interface {
	redis.UniversalClient
	MasterForKey(ctx context.Context, key string) (*redis.Client, error)
	ForEachMaster(ctx context.Context, f func(context.Context, *redis.Client) error) error
	ReloadState(ctx context.Context)
}
