package queue

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A process of the first release has left a member of format 0 at the head of the queue. It has no kind, so it is no
// member at all, or one of an unknown kind whose manager is gone.
func TestMemberOfFormat0BlocksNobody(t *testing.T) {
	type start = func(*redislock.LockManager) *redislock.Lock
	held := func(l *redislock.Lock, err error) *redislock.Lock { return l } // a nil lock fails in Wait
	writer := func(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", time.Minute) }
	reader := func(m *redislock.LockManager) *redislock.Lock { return m.RLock(ctx, "key", time.Minute) }
	permit := func(m *redislock.LockManager) *redislock.Lock {
		return held(m.Semaphore("key", 2).Acquire(ctx, 1, time.Minute))
	}
	for name, c := range map[string]struct {
		start  start
		shares bool
	}{
		"Lock": {writer, false}, "RLock": {reader, true}, "permit": {permit, true},
		"LockAll":  {func(m *redislock.LockManager) *redislock.Lock { return m.LockAll(ctx, []string{"key"}, time.Minute) }, false},
		"TryLock":  {func(m *redislock.LockManager) *redislock.Lock { return held(m.TryLock(ctx, "key", time.Minute)) }, false},
		"TryRLock": {func(m *redislock.LockManager) *redislock.Lock { return held(m.TryRLock(ctx, "key", time.Minute)) }, true},
		"TryAcquire": {func(m *redislock.LockManager) *redislock.Lock {
			return held(m.Semaphore("key", 2).TryAcquire(ctx, 1, time.Minute))
		}, true},
	} {
		for _, value := range []string{"plain", "job:7"} {
			t.Run(name+"/"+value, func(t *testing.T) {
				harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
					other := b.Another(t).Manager
					leave := func() {
						_, err := b.Server.ZAdd(protocol.KeysOf("key").Queue, 1, "0123456789abcdefghijkl:10000:7:"+value)
						require.NoError(t, err)
					}
					served := func(start func() *redislock.Lock) (l *redislock.Lock) {
						harness.RequireTakesAtMost(t, 100*time.Millisecond, func() {
							l = start()
							require.NoError(t, l.Wait().Err)
						})
						return l
					}
					leave()
					holders := []*redislock.Lock{served(func() *redislock.Lock { return c.start(b.Manager) })}
					if leave(); c.shares {
						holders = append(holders, served(func() *redislock.Lock { return c.start(other) }))
					}
					leave()
					behind := writer(other)
					time.Sleep(time.Second)
					harness.RequireWaiting(t, behind)
					for _, l := range holders {
						require.NoError(t, l.Unlock())
					}
					require.NoError(t, served(func() *redislock.Lock { return behind }).Unlock())
				})
			})
		}
	}
}

// During a roll-out, a waiter of a newer version stands between two readers. Its kind is unknown here, however much it
// looks like a reader's, so it gets the key in its turn and alone. An entry that is no member at all stays in the queue.
func TestWaiterOfAnUnknownVersionIsTreatedAsExclusive(t *testing.T) {
	harness.SkipIfShort(t)
	for _, kind := range []string{"2s1", "1s1+more", "2p1/5", "9z"} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			queue := protocol.KeysOf("key").Queue
			line := []*redislock.Lock{harness.Acquire(t, b.Manager, "key", time.Minute)}
			join := func(l *redislock.Lock) {
				line = append(line, l)
				time.Sleep(100 * time.Millisecond)
			}
			join(b.Manager.RLock(ctx, "key", time.Minute))
			join(b.Another(t).Manager.Lock(ctx, "key", time.Minute))
			join(b.Manager.RLock(ctx, "key", time.Minute))

			newer := b.Client.ZRangeWithScores(ctx, queue, 1, 1).Val()[0]
			require.Contains(t, newer.Member, ":1x1:")
			require.NoError(t, b.Client.ZRem(ctx, queue, newer.Member).Err())
			newer.Member = strings.Replace(newer.Member.(string), ":1x1:", ":"+kind+":", 1)
			require.NoError(t, b.Client.ZAdd(ctx, queue, newer).Err())
			_, err := b.Server.ZAdd(queue, 1, "no member")
			require.NoError(t, err)

			for turn, l := range line {
				synctest.Wait()
				for i, other := range line {
					require.Equal(t, i <= turn, harness.IsClosed(other.Settled()), "kind %s, turn %d, waiter %d", kind, turn, i)
				}
				require.NoError(t, l.Unlock())
			}
			require.Equal(t, []string{"no member"}, b.Client.ZRange(ctx, queue, 0, -1).Val())
		})
	}
}
