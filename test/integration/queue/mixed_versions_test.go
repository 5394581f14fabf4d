package queue

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A manager of format 0 has a longer id, and its members have no kind, whatever their values look like.
func TestWaiterOfFormat0IsServedInItsTurn(t *testing.T) {
	harness.SkipIfShort(t)
	const old = "0123456789abcdefghijkl"
	for _, value := range []string{"plain", "1x1:value", "1s1:value", "a:b:c"} {
		for _, holds := range []func(*redislock.LockManager, context.Context, string, time.Duration, ...redislock.LockOption) *redislock.Lock{
			(*redislock.LockManager).Lock, (*redislock.LockManager).RLock,
		} {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				grants := b.Client.Subscribe(ctx, protocol.GrantChannel+old)
				defer grants.Close()
				_, err := grants.Receive(ctx)
				require.NoError(t, err)
				messages := grants.Channel()
				first := holds(b.Manager, ctx, "key", time.Minute)
				require.NoError(t, first.Wait().Err)
				_, err = b.Server.ZAdd(protocol.KeysOf("key").Queue, 1, old+":10000:7:"+value)
				require.NoError(t, err)
				behind := holds(b.Manager, ctx, "key", 10*time.Second)
				time.Sleep(time.Second)
				info, err := b.Manager.Inspect(ctx, "key")
				require.NoError(t, err)
				require.Len(t, info.Queue, 2)

				require.NoError(t, first.Unlock())
				require.Equal(t, value, b.Client.Get(ctx, "key").Val())
				message := harness.Receive(t, messages)
				require.True(t, strings.HasSuffix(message.Payload, " 7 3 key"+value), message.Payload)
				require.False(t, harness.IsClosed(behind.Settled()))
				harness.Serve(t, behind) // when that lease ends
			})
		}
	}
}

// grantAsFormat0 imitates a release of format 0, which takes all that follows a member's number for its owner value.
func grantAsFormat0(t *testing.T, b *harness.Bubble, key string, tell bool) {
	member := strings.SplitN(b.Client.ZPopMin(ctx, protocol.KeysOf(key).Queue).Val()[0].Member.(string), ":", 4)
	require.NoError(t, b.Client.Set(ctx, key, member[3], time.Hour).Err())
	if now := time.Now(); tell {
		message := fmt.Sprint(now.UnixMicro(), now.Unix(), now.Nanosecond()/1000, " ", member[2], " ", len(key), " ", key, member[3])
		require.NoError(t, b.Client.Publish(ctx, protocol.GrantChannel+member[0], message).Err())
	}
}

func TestGrantInFormat0IsAccepted(t *testing.T) {
	for name, wait := range map[string]func(*redislock.LockManager) *redislock.Lock{
		"writer": func(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", time.Hour) },
		"reader": func(m *redislock.LockManager) *redislock.Lock { return m.RLock(ctx, "key", time.Hour) },
		"chosen": func(m *redislock.LockManager) *redislock.Lock {
			return m.Lock(ctx, "key", time.Hour, redislock.WithValue("mine"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				require.NoError(t, b.Client.Set(ctx, "key", "old", time.Hour).Err())
				l := wait(b.Manager)
				time.Sleep(time.Second)
				behind := b.Another(t).Manager.Lock(ctx, "key", time.Hour)
				time.Sleep(time.Second)

				grantAsFormat0(t, b, "key", true)
				synctest.Wait()
				require.True(t, harness.IsClosed(l.Settled()))
				require.False(t, harness.IsClosed(behind.Settled()))
				require.NoError(t, l.Extend(ctx, time.Hour))
				require.NoError(t, l.Unlock())
				synctest.Wait()
				require.True(t, harness.IsClosed(behind.Settled()))
				harness.Serve(t, behind)
			})
		})
	}
}

func TestMissedGrantInFormat0IsReleased(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, b.Client.Set(ctx, "key", "old", time.Hour).Err())
		l := b.Manager.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		grantAsFormat0(t, b, "key", false)
		require.NoError(t, l.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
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
