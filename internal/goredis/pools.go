package goredis

import (
	"cmp"
	"reflect"

	"github.com/redis/go-redis/v9"
)

// A client of 9.22 or later may have a second pool of connections, for pipelines, and from 9.23 on has one by default. The
// fields that describe it are public, but earlier versions lack them, so they are read by reflection.

// Pools returns the statistics of each of a client's pools, the main pool first. A wrapped client may report none.
//
// It prevents the library from overlooking the connections that its pipelines use. If the field "PipelineStats" changes,
// only the main pool is counted, and stale connections and failovers are noticed later. The reflection is needless once
// the library requires 9.22.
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

// defaultPipelinePoolSize is redis.DefaultPipelinePoolSize, which 9.23 and later have.
const defaultPipelinePoolSize = 10

// PipelinePoolSize returns how many connections a client with these options may have for pipelines alone.
//
// It prevents a manager from taking too few or too many of the client's connections. If the field "PipelinePoolSize"
// changes, the result is 0 and fewer batches are in flight; if the default changes, the manager's share is not a half. It
// is needless once the library requires 9.23.
func PipelinePoolSize(client redis.UniversalClient, o *redis.Options) int {
	size := reflect.ValueOf(o).Elem().FieldByName("PipelinePoolSize")
	if !size.CanInt() || len(Pools(client)) < 2 {
		return 0
	}
	return cmp.Or(max(0, int(size.Int())), defaultPipelinePoolSize)
}
