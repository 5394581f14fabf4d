package queue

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
	"github.com/redislock/redislock/test/integration/harness"
)

// grantsOf returns what publishes messages that grant the key to the first in line,
// then or later.
func grantsOf(t *testing.T, b *harness.Bubble, key string) func(at time.Time) {
	return grantsTo(t, b, key, 0)
}

// grantsTo is grantsOf for one at another place in the line.
func grantsTo(t *testing.T, b *harness.Bubble, key string, place int) func(at time.Time) {
	queue := protocol.KeysOf(key).Queue
	members, err := b.Client.ZRange(ctx, queue, 0, -1).Result()
	require.NoError(t, err)
	member, ok := protocol.ParseMember(members[place])
	require.True(t, ok, members[place])
	return func(at time.Time) {
		message := fmt.Sprintf("7 %d %d %d %d %s%s", at.Unix(), at.Nanosecond()/1000, member.Seq, len(key), key, member.Value)
		receivers, err := b.Client.Publish(ctx, "redislock:grant:"+member.Manager, message).Result()
		require.NoError(t, err)
		require.EqualValues(t, 1, receivers)
		synctest.Wait()
	}
}

// A grant message that is older than the last word from Redis that the waiter
// still waits, is of a grant that was lost again.
func TestOutdatedGrantMessageIsIgnored(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Minute)
		waiter := b.Manager.Lock(ctx, "key", time.Minute)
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
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
	})
}

// The signal of a loss comes a little before ValidUntil. Until then the key is not
// given back, not even if a message comes that nobody waits for any more.
func TestLateGrantForALostLockReleasesNothing(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		holder := harness.Acquire(t, b.Manager, "key", time.Minute)
		l := b.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		grant := grantsOf(t, b, "key")
		require.NoError(t, holder.Unlock())
		require.NoError(t, l.Wait().Err)
		granted := time.Now()
		<-l.Done()
		require.True(t, time.Now().Before(l.ValidUntil()))
		grant(granted)
		got, _ := b.Server.Get("key")
		require.Equal(t, l.Value(), got, "given away before ValidUntil")
		time.Sleep(time.Until(l.ValidUntil()) + time.Millisecond)
		grant(granted)
		require.False(t, b.Server.Exists("key"), "the lock is known for longer than need be")
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
	})
}

// A member that a request left behind, which arrived after the client had given
// up on it, becomes the holder when its turn comes. The lock is given back;
// that of a value of the caller's choice, which has an odd number, has to run out.
func TestGrantForAnUnknownLockIsReleased(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other, err := redislock.NewLockManager(b.Client)
		require.NoError(t, err)
		require.NoError(t, b.Server.Set("foreign", "foreign"))
		waiter := b.Manager.Lock(ctx, "foreign", time.Hour) // its manager listens
		synctest.Wait()
		queue := protocol.KeysOf("foreign").Queue
		members, err := b.Client.ZRange(ctx, queue, 0, -1).Result()
		require.NoError(t, err)
		id, _, _ := strings.Cut(members[0], ":")
		for told, releaser := range map[string]*redislock.LockManager{"message": other, "reply": b.Manager} {
			holder := harness.Acquire(t, releaser, "key", time.Hour)
			queue := protocol.KeysOf("key").Queue
			require.NoError(t, b.Client.ZAdd(ctx, queue, redis.Z{Score: 1, Member: id + ":3600000:98:1x1:forgotten"}).Err())
			require.NoError(t, holder.Unlock())
			synctest.Wait()
			require.False(t, b.Server.Exists("key"), "told by "+told)

			holder = harness.Acquire(t, releaser, "key", time.Hour)
			require.NoError(t, b.Client.ZAdd(ctx, queue, redis.Z{Score: 1, Member: id + ":3600000:99:1x1:chosen"}).Err())
			require.NoError(t, holder.Unlock())
			synctest.Wait()
			require.True(t, b.Server.Exists("key"), "told by "+told+": it may be another's by the same value")
			b.Server.Del("key")
		}
		require.NoError(t, waiter.Unlock())
		require.NoError(t, other.Close())
	})
}
