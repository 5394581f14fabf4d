package integration

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
)

// grantsOf returns what publishes messages that grant the key to the first in line,
// then or later.
func grantsOf(t *testing.T, b *bubble, key string) func(at time.Time) { return grantsTo(t, b, key, 0) }

// grantsTo is grantsOf for one at another place in the line.
func grantsTo(t *testing.T, b *bubble, key string, place int) func(at time.Time) {
	queue := protocol.KeysOf(key).Queue
	members, err := b.client.ZRange(ctx, queue, 0, -1).Result()
	require.NoError(t, err)
	member, ok := protocol.ParseMember(members[place])
	require.True(t, ok, members[place])
	return func(at time.Time) {
		message := fmt.Sprintf("7 %d %d %d %d %s%s", at.Unix(), at.Nanosecond()/1000, member.Seq, len(key), key, member.Value)
		receivers, err := b.client.Publish(ctx, "redislock:grant:"+member.Manager, message).Result()
		require.NoError(t, err)
		require.EqualValues(t, 1, receivers)
		synctest.Wait()
	}
}

// A grant message that is older than the last word from Redis that the waiter
// still waits, is of a grant that was lost again.
func TestOutdatedGrantMessageIsIgnored(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		holder := acquire(t, b.manager, "key", time.Minute)
		waiter := b.manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		grant := grantsOf(t, b, "key")
		grant(time.Now().Add(-time.Second))
		require.Zero(t, waiter.Token(), "believes an outdated message")
		require.NoError(t, holder.Unlock())
		require.NoError(t, waiter.Wait().Err)
		require.Greater(t, waiter.Token(), holder.Token())
		grant(time.Now()) // again, while it holds: no harm
		require.NoError(t, waiter.Unlock())
		grant(time.Now()) // and after that
		require.NoError(t, acquire(t, b.manager, "key", time.Minute).Unlock())
	})
}

// The signal of a loss comes a little before ValidUntil. Until then the key is not
// given back, not even if a message comes that nobody waits for any more.
func TestLateGrantOfALockJustLostGivesNothingAway(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		holder := acquire(t, b.manager, "key", time.Minute)
		l := b.manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		grant := grantsOf(t, b, "key")
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		granted := time.Now()
		<-l.Done()
		require.True(t, time.Now().Before(l.ValidUntil()))
		grant(granted)
		got, _ := b.server.Get("key")
		require.Equal(t, l.Value(), got, "given away before ValidUntil")
		time.Sleep(time.Until(l.ValidUntil()) + time.Millisecond)
		grant(granted)
		require.False(t, b.server.Exists("key"), "the lock is known for longer than need be")
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	})
}

// A member that a request left behind, which arrived after the client had given
// up on it, becomes the holder when its turn comes. The lock is given back;
// that of a value of the caller's choice, which has an odd number, has to run out.
func TestGrantForAForgottenLockIsGivenBack(t *testing.T) {
	inBubble(t, func(t *testing.T, b *bubble) {
		other, err := redislock.NewLockManager(b.client)
		require.NoError(t, err)
		require.NoError(t, b.server.Set("foreign", "foreign"))
		waiter := b.manager.Lock(ctx, "foreign", time.Hour) // its manager listens
		synctest.Wait()
		queue := protocol.KeysOf("foreign").Queue
		members, err := b.client.ZRange(ctx, queue, 0, -1).Result()
		require.NoError(t, err)
		id, _, _ := strings.Cut(members[0], ":")
		for told, releaser := range map[string]*redislock.LockManager{"message": other, "reply": b.manager} {
			holder := acquire(t, releaser, "key", time.Hour)
			queue := protocol.KeysOf("key").Queue
			require.NoError(t, b.client.ZAdd(ctx, queue, redis.Z{Score: 1, Member: id + ":3600000:98:1x1:forgotten"}).Err())
			require.NoError(t, holder.Unlock())
			synctest.Wait()
			require.False(t, b.server.Exists("key"), "told by "+told)

			holder = acquire(t, releaser, "key", time.Hour)
			require.NoError(t, b.client.ZAdd(ctx, queue, redis.Z{Score: 1, Member: id + ":3600000:99:1x1:chosen"}).Err())
			require.NoError(t, holder.Unlock())
			synctest.Wait()
			require.True(t, b.server.Exists("key"), "told by "+told+": it may be another's by the same value")
			b.server.Del("key")
		}
		require.NoError(t, waiter.Unlock())
		require.NoError(t, other.Close())
	})
}
