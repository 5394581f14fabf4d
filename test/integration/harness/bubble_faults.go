package harness

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/protocol"
)

// LoseNotices has no manager hear that somebody waits.
func (b *Bubble) LoseNotices(t *testing.T) {
	b.LoseMessages(t, func(channel, _ string) bool { return strings.HasPrefix(channel, protocol.NoticeChannel) })
}

// LoseMessages has the server drop the published messages for which isLost reports true.
func (b *Bubble) LoseMessages(t *testing.T, isLost func(channel, text string) bool) {
	require.NoError(t, b.Client.Ping(ctx).Err()) // with which the server begins
	b.Server.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
		lost := command == "PUBLISH" && isLost(args[0], args[1])
		if lost {
			c.WriteInt(1)
		}
		return lost
	})
}

// Demote has the present connections refuse writes, as after a failover behind one address. New ones work.
func (b *Bubble) Demote() {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for _, c := range b.Conns {
		c.demoted.Store(true)
	}
}

// FillMainPool leaves n idle connections in the client's main pool.
func (b *Bubble) FillMainPool(t *testing.T, n int) {
	synctest.Wait() // or a request in the background would make the reads open one more connection
	var reads sync.WaitGroup
	for range n {
		reads.Go(func() { assert.ErrorIs(t, b.Client.BLPop(ctx, time.Second, "nothing").Err(), redis.Nil) })
	}
	reads.Wait()
}

// FillPools leaves ten idle connections in each of the client's pools.
func (b *Bubble) FillPools(t *testing.T) {
	synctest.Wait() // a vote may still be under way, and a pipeline that finds its pool busy goes to the other
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			pipe := b.Client.Pipeline()
			pipe.BLPop(ctx, time.Second, "nothing")
			_, err := pipe.Exec(ctx)
			assert.ErrorIs(t, err, redis.Nil)
		})
	}
	if len(goredis.Pools(b.Client)) > 1 {
		b.FillMainPool(t, 10)
	}
	wg.Wait()
	synctest.Wait()
	for _, pool := range goredis.Pools(b.Client) {
		require.GreaterOrEqual(t, pool.IdleConns, uint32(10))
	}
}

// Dialed returns how many connections the client has made for lack of an idle one.
func (b *Bubble) Dialed() (n uint32) {
	for _, pool := range goredis.Pools(b.Client) {
		n += pool.Misses
	}
	return n
}

// SwallowPipelines keeps the pipelines from Redis for two minutes, as if they had been written. It counts the releases
// among them.
func (b *Bubble) SwallowPipelines() (releases *atomic.Int32) {
	synctest.Wait() // or it may also swallow the handshake of a connection that the manager opens in the background
	releases, until := new(atomic.Int32), time.Now().Add(2*time.Minute)
	b.AddHook(PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if IsRelease(cmds[0]) {
			releases.Add(1)
		}
		AsIfWritten(cmds)
		time.Sleep(time.Until(until))
		return next(ctx, cmds)
	}))
	return releases
}
