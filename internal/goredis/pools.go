package goredis

import (
	"cmp"

	"github.com/redis/go-redis/v9"
)

// Pools returns the statistics of each of a client's pools: the main pool, and then that for pipelines, which a client has
// by default. A wrapped client may report none.
//
// It prevents the library from overlooking the connections that its pipelines use. If go-redis adds another pool, stale
// connections and failovers are noticed later.
func Pools(client redis.UniversalClient) (pools []*redis.PoolStats) {
	for stats := client.PoolStats(); stats != nil; stats = (*redis.PoolStats)(stats.PipelineStats) {
		pools = append(pools, stats)
	}
	return pools
}

// PipelinePoolSize returns how many connections a client with these options may have for pipelines alone.
//
// It prevents a manager from taking too few or too many of the client's connections. If go-redis sizes the pool in another
// way, the manager's share is not a half.
func PipelinePoolSize(client redis.UniversalClient, o *redis.Options) int {
	if len(Pools(client)) < 2 {
		return 0
	}
	return cmp.Or(max(0, o.PipelinePoolSize), redis.DefaultPipelinePoolSize)
}
