package pipeline

import (
	"cmp"
	"context"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"
)

// OptionsOf returns a client's options, or nil if a wrapper hides them. For a cluster client it also returns the
// cluster's options, and o has only copies of those that the library reads for every kind of client.
func OptionsOf(client redis.UniversalClient) (o *redis.Options, cluster *redis.ClusterOptions) {
	switch c := client.(type) {
	case interface{ Options() *redis.Options }:
		return c.Options(), nil
	case interface{ Options() *redis.ClusterOptions }:
		cluster = c.Options()
		return &redis.Options{
			DialTimeout: cluster.DialTimeout, ReadTimeout: cluster.ReadTimeout, Username: cluster.Username,
			CredentialsProvider: cluster.CredentialsProvider, CredentialsProviderContext: cluster.CredentialsProviderContext,
			StreamingCredentialsProvider: cluster.StreamingCredentialsProvider,
		}, cluster
	}
	return nil, nil
}

// A client of go-redis 9.22 or later may have a second pool of connections, for pipelines. Earlier versions lack the
// fields that describe it, so they are read by reflection.

// defaultPipelinePool is the size of that pool unless the options give one.
const defaultPipelinePool = 10

// Pools returns the statistics of each of a client's pools, the main pool first. A wrapped client may report none.
func Pools(client redis.UniversalClient) (pools []*redis.PoolStats) {
	for stats := client.PoolStats(); stats != nil; {
		pools = append(pools, stats)
		next := reflect.ValueOf(stats).Elem().FieldByName("PipelineStats")
		if !next.IsValid() || !next.CanConvert(reflect.TypeOf(stats)) {
			break
		}
		stats = next.Convert(reflect.TypeOf(stats)).Interface().(*redis.PoolStats)
	}
	return pools
}

// pipelinePoolSize returns how many connections a client with these options may have for pipelines alone.
func pipelinePoolSize(client redis.UniversalClient, o *redis.Options) int {
	size := reflect.ValueOf(o).Elem().FieldByName("PipelinePoolSize")
	if !size.CanInt() || len(Pools(client)) < 2 {
		return 0
	}
	return cmp.Or(max(0, int(size.Int())), defaultPipelinePool)
}

// WithTimeout returns the client with read and write time-outs no longer than most. If either of its own is longer or
// absent, both become the shortest of most and those that it has. If Redis may block for wait before it replies, that
// time is added, as far as the client's ReadTimeout allows. The result shares connections with the client. It has
// the client's hooks with go-redis 9.24.1, but not with 9.23.0 and earlier.
// The time-outs of implementations other than go-redis's can be neither read nor changed; the sender gives up on their
// calls, and forgets them when they return.
func WithTimeout(client redis.UniversalClient, ceiling, wait time.Duration) redis.UniversalClient {
	c, ok := client.(*redis.Client)
	if !ok {
		return client
	}
	o, limit := c.Options(), ceiling
	for _, t := range []time.Duration{o.ReadTimeout, o.WriteTimeout} {
		if t > 0 {
			limit = min(limit, t)
		}
	}
	if o.ReadTimeout > 0 && o.ReadTimeout <= ceiling && o.WriteTimeout > 0 && o.WriteTimeout <= ceiling {
		return client
	}
	if wait > 0 && o.ReadTimeout > 0 {
		limit = max(limit, min(wait+ceiling, o.ReadTimeout))
	} else if wait > 0 {
		limit = wait + ceiling
	}
	return c.WithTimeout(limit)
}

// A Command is a redis.Cmd that the client sends only once. Retries are left to the User, which has to know that an
// attempt failed.
type Command struct{ *redis.Cmd }

// NoRetry tells the client not to retry the command.
func (Command) NoRetry() bool { return true }

// NewCommand returns a command that was not sent yet.
func NewCommand(args ...any) Command {
	return Command{redis.NewCmd(context.Background(), args...)}
}
