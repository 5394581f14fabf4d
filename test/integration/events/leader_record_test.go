package events

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A follower begins between an election and the leader's record, however long that takes.
func TestLeaderComesWithValueAndTerm(t *testing.T) {
	for _, delay := range []time.Duration{5 * time.Millisecond, 200 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				far := b.AnotherAt(t, delay)
				terms, result := harness.Lead(ctx, far.Manager, time.Minute, redislock.WithProclaim("host:1"))
				term := <-terms
				defer func() { term.Result <- nil; <-result }()
				seen := watch(t.Context(), b.Manager)
				asked, err := b.Manager.Leader(ctx, "key")
				if delay > 100*time.Millisecond {
					require.ErrorIs(t, err, redislock.ErrNoLeader)
					require.Zero(t, (<-seen).leader)
				} else {
					require.NoError(t, err)
					require.Equal(t, "host:1", asked.Value)
				}
				leader := (<-seen).leader
				require.Equal(t, "host:1", leader.Value)
				require.Equal(t, term.Token(), leader.Token)
			})
		})
	}
}

func TestNobodyLeadsInAGracePeriodOrAMinimumHold(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Another(t).Manager
		terms, result := harness.Lead(ctx, b.Manager, time.Minute, redislock.WithMinHold(time.Hour))
		term := <-terms
		seen := watch(t.Context(), m)
		leader := (<-seen).leader
		time.Sleep(time.Second)
		requireNobody := func() {
			t.Helper()
			now := time.Now()
			s := <-seen
			require.Zero(t, s.leader)
			require.Equal(t, now, s.at)
			_, err := m.Leader(ctx, "key")
			require.ErrorIs(t, err, redislock.ErrNoLeader)
			require.True(t, b.Server.Exists("key"))
		}
		require.NoError(t, m.Break(ctx, "key", leader.ID))
		requireNobody() // although the function has not returned
		term.Result <- nil
		term = <-terms
		require.Equal(t, term.Token(), (<-seen).leader.Token)
		term.Result <- nil
		require.NoError(t, <-result)
		requireNobody()
	})
}

func TestLowerTermIsAcceptedAfterOneLease(t *testing.T) {
	log := new(harness.LogBuffer)
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithLogger(log.Logger())}}, func(t *testing.T, b *harness.Bubble) {
		const lease = 30 * time.Second
		pretend := func(term int) { // the key and record of a leader
			value := "manager." + strconv.Itoa(term) + ".0123456789abcdef"
			require.NoError(t, b.Server.Set("key", value))
			b.Server.SetTTL("key", lease)
			b.Server.HSet(protocol.AboutOf("key"), "id", ownvalue.ID(value), "token", strconv.Itoa(term), "proclaim", "")
			b.Server.Publish(protocol.AboutOf("key"), "")
			synctest.Wait()
		}
		pretend(9)
		seen := watch(t.Context(), b.Manager)
		require.EqualValues(t, 9, (<-seen).leader.Token)
		synctest.Wait()

		pretend(8) // a replica's leftover, which nobody renews
		require.Zero(t, (<-seen).leader)
		time.Sleep(2 * lease)
		require.Empty(t, seen)
		pretend(10)
		require.EqualValues(t, 10, (<-seen).leader.Token)

		pretend(3)
		require.Zero(t, (<-seen).leader)
		time.Sleep(lease - time.Second)
		pretend(3)
		require.Empty(t, seen)
		time.Sleep(2 * time.Second)
		require.Len(t, seen, 1)
		require.EqualValues(t, 3, (<-seen).leader.Token)
		require.Contains(t, log.String(), "term is lower")
		pretend(4)
		require.EqualValues(t, 4, (<-seen).leader.Token)
	})
}

func TestLeaderRecordIsKeptWhenRedisIsOutOfMemory(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t, "--maxmemory-policy", "noeviction").Client(nil)
	short, resign := context.WithCancel(ctx)
	defer resign()
	m := harness.NewManager(t, client)
	terms, result := harness.Lead(short, m, time.Hour, redislock.WithProclaim("host:1"))
	term := harness.Receive(t, terms)
	stepDown := sync.OnceFunc(func() { term.Result <- nil })
	defer stepDown()
	record := protocol.AboutOf("key")
	harness.Eventually(t, "the record is written", func() bool { return client.HExists(ctx, record, "proclaim").Val() })
	require.NoError(t, client.Expire(ctx, record, time.Minute).Err())
	require.NoError(t, client.ConfigSet(ctx, "maxmemory", "1").Err())
	require.ErrorContains(t, client.Set(ctx, "other", 1, 0).Err(), "OOM")

	value := redislock.FromContext(term.Ctx).Value() // what the leader sends once in each TTL
	require.NoError(t, client.Eval(ctx, protocol.TextOf("proclaim.lua"), []string{"key", record},
		value, ownvalue.ID(value), time.Hour.Milliseconds(), 0, "proclaim", "host:1").Err())
	require.Greater(t, client.TTL(ctx, record).Val(), time.Minute)
	leader, err := m.Leader(ctx, "key")
	require.NoError(t, err)
	require.Equal(t, "host:1", leader.Value)
	stepDown()
	require.NoError(t, harness.Receive(t, result))
	harness.Eventually(t, "the record is removed", func() bool { return client.Exists(ctx, "key", record).Val() == 0 })
}
