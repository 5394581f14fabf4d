package troubles

import (
	"context"
	"io"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A vanishing is a cluster whose master for {b} is going to vanish, and a process that has not used that master yet.
type vanishing struct {
	*process
	servers *servers
	master  *node
	unlucky atomic.Int32 // how many more reloads ask the master first
	blamed  atomic.Int32 // reloads that have failed at a healthy node
	resets  atomic.Bool  // requests to the master fail after 100 ms, as behind a proxy
}

func inVanishing(t *testing.T, test func(t *testing.T, v *vanishing)) {
	synctest.Test(t, func(t *testing.T) {
		s, err := startServers(cluster)
		require.NoError(t, err)
		w, v := &world{t: t, ctx: t.Context(), topology: cluster, servers: s}, &vanishing{servers: s, master: s.nodes[1]}
		v.process = w.start("own", usualPoolSize, func(client redis.UniversalClient) {
			if node, ok := client.(*redis.Client); ok {
				node.AddHook(nodeHook{v, node.Options().Addr == v.master.addr})
			}
		})
		w.own, w.other = v.process, v.process
		defer w.end()
		require.NoError(t, v.Do(t.Context(), "{a}earlier", ttl, nothing))
		test(t, v)
	})
}

// vanish makes the master drop all packets. Another takes over after the given time.
func (v *vanishing) vanish(failover time.Duration) {
	time.Sleep(time.Second) // for requests in the background
	v.network.each(func(c *conn) {
		if c.node == v.master {
			_ = c.Close()
		}
	})
	v.master.gone.Store(true)
	v.unlucky.Store(2)
	time.AfterFunc(failover, func() { v.servers.replaced.Store(v.master) })
}

// A nodeHook takes chance out of a reload, which asks the nodes in a random order: it has the client skip some.
type nodeHook struct {
	*vanishing
	isMaster bool
}

func (nodeHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h nodeHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		switch {
		case cmd.Name() != "cluster":
		case h.isMaster && h.unlucky.Add(-1) < 0:
			return io.EOF
		case h.isMaster:
		case ctx.Err() != nil:
			h.blamed.Add(1)
		case h.unlucky.Load() > 0 && h.master.gone.Load():
			return io.EOF
		}
		return next(ctx, cmd)
	}
}

func (h nodeHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if !h.isMaster || !h.resets.Load() {
			return next(ctx, cmds)
		}
		harness.AsIfWritten(cmds)
		time.Sleep(100 * time.Millisecond)
		return harness.FailAll(cmds, &net.OpError{Op: "read", Err: io.ErrUnexpectedEOF})
	}
}

func TestRenewedLockOutlivesAVanishedMaster(t *testing.T) {
	for lease, failover := range map[time.Duration]time.Duration{20 * time.Second: 10 * time.Second, 10 * time.Second: 0} {
		inVanishing(t, func(t *testing.T, v *vanishing) {
			l := harness.Acquire(t, v.LockManager, "{b}key", lease, redislock.WithAutoRenew(time.Hour))
			v.vanish(failover)
			time.Sleep(2 * lease)
			require.NoError(t, l.Unlock())
			require.LessOrEqual(t, v.unlucky.Load(), int32(0), "reloads have met the vanished master")
			require.Zero(t, v.blamed.Load())
		})
	}
}

func TestFirstCallFindsTheNextMaster(t *testing.T) {
	inVanishing(t, func(t *testing.T, v *vanishing) {
		v.vanish(0)
		ran, err := v.TryDo(t.Context(), "{b}key", ttl, nothing)
		require.NoError(t, err)
		require.True(t, ran)
	})
	inVanishing(t, func(t *testing.T, v *vanishing) {
		v.vanish(0)
		_, err := v.Inspect(t.Context(), "{b}key")
		require.NoError(t, err)
	})
}

func TestRetriesFollowTheirSlot(t *testing.T) {
	inVanishing(t, func(t *testing.T, v *vanishing) {
		v.network.roundTrip.Store(0)
		v.resets.Store(true)
		v.servers.replaced.Store(v.master)
		began := time.Now()
		l := harness.Acquire(t, v.LockManager, "{b}key", ttl)
		require.LessOrEqual(t, time.Since(began), 200*time.Millisecond, "one attempt starts the reload, and one runs beside it")
		require.NoError(t, l.Unlock())
	})
}

func TestCloseEndsReloads(t *testing.T) {
	inVanishing(t, func(t *testing.T, v *vanishing) {
		stacks := func() string {
			synctest.Wait()
			all := make([]byte, 1<<22)
			return string(all[:runtime.Stack(all, true)])
		}
		v.vanish(time.Hour)
		v.Lock(t.Context(), "{b}key", ttl)
		v.unlucky.Store(100)
		time.Sleep(3 * time.Second)
		require.Contains(t, stacks(), "Reloader")
		_ = v.Close() // the master does not answer
		require.NotContains(t, stacks(), "Reloader")
	})
}
