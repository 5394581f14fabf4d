package pipeline

import (
	"cmp"
	"context"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"
)

// OptionsOf returns a client's options, or nil if a wrapper hides them. For a cluster client it returns the cluster
// options as well, and o has only their DialTimeout, ReadTimeout, Username and credentials providers.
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

// defaultPipelinePool is the size of go-redis's pipeline pool if the options give none.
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

// WithTimeout returns the client with read and write timeouts of at most ceiling. If one of the client's timeouts is
// longer or absent, both become the minimum of ceiling and the client's timeouts. wait is how long Redis may block before
// it replies; it is added as far as the client's ReadTimeout allows. The result shares the client's connections, and with
// go-redis 9.24.1 its hooks, but not with 9.23.0 and earlier. Anything but a *redis.Client is returned unchanged.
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

// NoRetry prevents the client from retrying the command.
func (Command) NoRetry() bool { return true }

// NewCommand returns a command that was not sent yet.
func NewCommand(args ...any) Command {
	return Command{redis.NewCmd(context.Background(), args...)}
}
