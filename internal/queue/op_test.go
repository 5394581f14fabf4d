package queue

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// oldPool imitates a client whose idle connections were closed by the server.
type oldPool struct {
	redis.UniversalClient
	conns uint32
}

func (p *oldPool) PoolStats() *redis.PoolStats { return &redis.PoolStats{TotalConns: p.conns} }

// Only the first failure causes a pause: it does not yet show that the pool shrinks.
func TestUnbatchedCallRetriesPastStaleConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		be, s, pool, began := &Backend{Base: new(base.Base)}, new(shard), &oldPool{conns: 10}, time.Now()
		s.Client = pool
		be.retryInBackground(s, time.Second, func(time.Duration) (any, error) {
			if pool.conns == 0 {
				return nil, nil
			}
			pool.conns--
			return nil, io.EOF
		}, func(_ time.Time, _ any, err error) bool { return err != nil })
		be.Running.Wait()
		require.Zero(t, pool.conns)
		require.LessOrEqual(t, time.Since(began), 10*time.Millisecond)
	})
}
