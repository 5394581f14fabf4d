package harness

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
)

// EnterAgain re-enters the lock on "key".
func (b *Bubble) EnterAgain(t *testing.T, outer *redislock.Lock, opts ...redislock.LockOption) *redislock.Lock {
	t.Helper()
	inner := b.Manager.Lock(InsideOf(t, outer), "key", time.Minute, append(opts, redislock.WithReentry())...)
	require.NoError(t, inner.Wait().Err)
	return inner
}

// BreakGently breaks the lock on "key", with a grace period of 30 s.
func (b *Bubble) BreakGently(t *testing.T) {
	t.Helper()
	info, err := b.Manager.Inspect(ctx, "key")
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	require.NoError(t, b.Manager.Break(ctx, "key", info.Holders[0].ID, redislock.WithBreakGrace(30*time.Second)))
}

// ReadTogether returns two readers of one group, who are the only holders of "key".
func (b *Bubble) ReadTogether(t *testing.T) []*redislock.Lock {
	readers, writer := ReaderGroup(t, b, 4, time.Minute)
	require.NoError(t, writer.Unlock())
	Serve(t, readers[0])
	Serve(t, readers[1])
	require.NoError(t, readers[2].Wait().Err)
	require.NoError(t, readers[3].Wait().Err)
	require.Equal(t, readers[2].Value(), readers[3].Value())
	return readers[2:]
}

// GrantedDuringALook returns a lock on "key" that another manager has handed over while the waiter's look at the line was
// under way. The look arrives after deliver, or when the test ends.
func (b *Bubble) GrantedDuringALook(t *testing.T, d *Delayer, other *redislock.LockManager, ttl time.Duration) (l *redislock.Lock, deliver func()) {
	t.Helper()
	first := Acquire(t, other, "key", time.Hour)
	l = b.Manager.Lock(ctx, "key", ttl)
	time.Sleep(time.Second)
	deliver = d.HoldRequest("\r\njoin\r\n")
	t.Cleanup(deliver)
	inside.Of(b.Manager).Recheck("key")
	synctest.Wait()
	require.NoError(t, first.Unlock())
	require.NoError(t, l.Wait().Err)
	return l, deliver
}

// Queue has so many callers wait behind one who has the key.
func (b *Bubble) Queue(t *testing.T, n int, opts ...redislock.LockOption) (holder *redislock.Lock, waiting []*redislock.Lock) {
	holder = Acquire(t, b.Manager, "key", time.Minute, opts...)
	for range n {
		waiting = append(waiting, b.Manager.Lock(ctx, "key", time.Minute, opts...))
		time.Sleep(time.Millisecond) // the server's clock tells them apart
	}
	return holder, waiting
}

// local handover has six callers of whom the first has the lock, and the others follow.
func (b *Bubble) LocalHandover(t *testing.T, opts ...redislock.LockOption) []*redislock.Lock {
	holder, waiting := b.Queue(t, 6, opts...)
	require.NoError(t, holder.Unlock())
	require.NoError(t, waiting[0].Wait().Err)
	synctest.Wait()
	return waiting
}

// Taken returns which of the keys exist, in their order.
func (b *Bubble) Taken(keys ...string) string {
	synctest.Wait()
	all := ""
	for _, key := range keys {
		if b.Server.Exists(key) {
			all += key
		}
	}
	return all
}

// CountTrips counts the pipelines that the manager sends from here on.
func (b *Bubble) CountTrips() *atomic.Int32 {
	n := new(atomic.Int32)
	b.AddHook(PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
		if !IsGreeting(cmds) {
			n.Add(1)
		}
		return next(ctx, cmds)
	}))
	return n
}
