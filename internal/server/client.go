package server

import (
	"context"
	"iter"
	"reflect"
	"runtime"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
)

// IsNil reports whether client, or the client that it embeds, is nil or holds a nil pointer.
func IsNil(client redis.UniversalClient) bool {
	for c := range unwrapAll(client) {
		if isNil(c) {
			return true
		}
	}
	return false
}

func isNil(client redis.UniversalClient) bool {
	return client == nil || (reflect.ValueOf(client).Kind() == reflect.Pointer && reflect.ValueOf(client).IsNil())
}

// IsRing reports whether client is a redis.Ring, even if wrapped in another type. It looks for a method that only a Ring
// has. If a wrapper hides the method, IsRing prepares a subscription without channels. A Ring chooses the server by
// channel, so it panics or, from go-redis 9.24 on, returns a subscription that only holds an error. Other clients send
// nothing for such a subscription.
func IsRing(client redis.UniversalClient) (yes bool) {
	for c := range unwrapAll(client) {
		switch c.(type) {
		case *redis.Client, Cluster:
			return false
		case interface{ SetAddrs(map[string]string) }:
			return true
		}
	}
	defer func() { yes = yes || recover() != nil }()
	subscription := client.Subscribe(pubsub.NoRedial)
	_ = subscription.Close()
	failed := reflect.ValueOf(subscription).Elem().FieldByName("stickyErr") // calling a method would take a connection
	return failed.IsValid() && !failed.IsNil()
}

// unwrapAll yields the client, and then each client that it wraps, from the outside in.
func unwrapAll(client redis.UniversalClient) iter.Seq[redis.UniversalClient] {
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

// embeddedClient returns the client that a wrapper struct embeds, if any, even through an unexported struct. It also
// unwraps go-redis's AutoPipeliner, which has its client in a named field.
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

// goRedis is the path of go-redis's package.
var goRedis = reflect.TypeFor[redis.Client]().PkgPath()

func isGoRedisType(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.PkgPath() == goRedis
}

// unwrappedOptions is pipeline.OptionsOf for the outermost client that exposes its options. If no client does, it returns
// empty options.
func unwrappedOptions(client redis.UniversalClient) (*redis.Options, *redis.ClusterOptions) {
	for c := range unwrapAll(client) {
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

// UsesSentinel reports whether a client follows Sentinel, and whether it does so as a cluster client. Such a cluster
// client is recognized by a ClusterSlots function that go-redis itself has set.
func UsesSentinel(client redis.UniversalClient) (follows, asCluster bool) {
	o, cluster := unwrappedOptions(client)
	asCluster = cluster != nil && cluster.ClusterSlots != nil &&
		strings.HasPrefix(runtime.FuncForPC(reflect.ValueOf(cluster.ClusterSlots).Pointer()).Name(), goRedis+".")
	return asCluster || o.Addr == protocol.SentinelAddr, asCluster
}

// HasUser reports whether a client may log in as another user than the default one.
func HasUser(client redis.UniversalClient) bool {
	o, _ := unwrappedOptions(client)
	hasProvider := o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	return o.Username != "" || hasProvider
}

// LeaksSubscriptions reports whether a client keeps some memory of every subscription that was closed. Before 9.24, go-redis
// never drops the listener with which such a connection waited for new credentials.
func LeaksSubscriptions(client redis.UniversalClient) bool {
	o, _ := unwrappedOptions(client)
	return o.StreamingCredentialsProvider != nil && !pipeline.GoRedisAtLeast(24)
}

// AsCluster returns the cluster client that client is or embeds, or nil.
func AsCluster(client redis.UniversalClient) Cluster {
	for c := range unwrapAll(client) {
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
	for c := range unwrapAll(client) {
		if _, ok := c.(interface{ ActiveDatabaseID() int }); ok {
			return errs.Invalid("%s is a %T, which chooses among several databases: two processes may choose differently "+
				"and both get a lock; pass a client of one database", name, c)
		}
		if pipeline.RewritesKeys(c) {
			return errs.Invalid("%s: %v", name, protocol.ErrKeyRewritten)
		}
		client = c
	}
	switch client.(type) {
	case nil, *redis.Client, *redis.ClusterClient, *redis.Ring:
	default:
		if isGoRedisType(reflect.TypeOf(client)) {
			return errs.Invalid("%s is a %T, which this release does not know: pass a *redis.Client or a *redis.ClusterClient", name, client)
		}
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
