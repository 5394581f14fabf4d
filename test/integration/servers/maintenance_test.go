package servers

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file has what happens to a Redis in operation: it fills up, evicts, moves slots, and its clock is set.

func TestReleaseAndHandoverWorkWhenRedisIsOutOfMemory(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t, "--maxmemory-policy", "noeviction").Client(nil)
	m, other := harness.NewManager(t, client), harness.NewManager(t, client)
	job := harness.Acquire(t, m, "job", time.Hour, redislock.WithMinHold(10*time.Minute))
	stuck, robbed, moving := harness.Acquire(t, m, "stuck", time.Hour), harness.Acquire(t, m, "robbed", time.Hour), harness.Acquire(t, m, "moving", time.Hour)
	require.NoError(t, client.Set(ctx, "dead", "a holder that will die", time.Hour).Err())
	heir := other.Lock(ctx, "dead", 2*time.Second) // it looks that often
	harness.AwaitWaiters(t, client, "dead", 1)

	require.NoError(t, client.ConfigSet(ctx, "maxmemory", "1").Err())
	require.ErrorContains(t, client.Set(ctx, "data", "more", 0).Err(), "OOM")
	require.NoError(t, job.Unlock())
	require.Less(t, client.PTTL(ctx, "job").Val(), 11*time.Minute)
	require.NoError(t, other.Break(ctx, "stuck", harness.ManagerID(stuck)))
	harness.RequireBroken(t, stuck)
	_, err := other.TryLock(ctx, "robbed", time.Hour, redislock.WithSteal(harness.ManagerID(robbed)))
	require.NoError(t, err)
	_, err = other.Resume(ctx, moving.Handle(), time.Hour)
	require.NoError(t, err)
	require.NoError(t, m.Semaphore("permits", 1).SetLimit(ctx, 2))
	require.NoError(t, client.Del(ctx, "dead").Err())
	require.NoError(t, harness.Soon(t, heir).Err)
	_ = heir.Unlock() // its lease is short
}

// A volatile eviction policy removes only keys that have a TTL.
func TestSemaphoreLimitHasNoTTL(t *testing.T) {
	harness.Parallel(t)
	harness.OnEach(t, func(t *testing.T, client *redis.Client) {
		sem := harness.NewManager(t, client).Semaphore("key", 2)
		l, err := sem.Acquire(ctx, 1, time.Hour)
		require.NoError(t, err)
		require.NoError(t, sem.SetLimit(ctx, 3))
		require.EqualValues(t, -1, client.PTTL(ctx, protocol.KeysOf("key").Sharers).Val())
		require.NoError(t, l.Unlock())
		require.EqualValues(t, -1, client.PTTL(ctx, protocol.KeysOf("key").Sharers).Val())
	})
}

func TestClusterBreakAndSetLimitWaitForSlotMigration(t *testing.T) {
	harness.Parallel(t)
	c := redistest.StartCluster(t, 3, 0)
	client := c.Client(nil)
	refused := new(tryAgainHook)
	m := harness.NewManager(t, c.Client(func(o *redis.ClusterOptions) {
		refused.onNodes(o)
		o.MaxRedirects = 1 // or the client itself would wait for a while
	}))
	l := harness.Acquire(t, m, "{slot}held", time.Minute)
	slot := slotOf(t, client, "{slot}")
	to := harness.OtherMaster(t, c, slot)
	require.NoError(t, c.BeginMove(slot, to))
	require.NoError(t, c.MoveKeys(slot, to))

	done := make(chan error, 2)
	go func() { done <- m.Break(ctx, "{slot}held", harness.ManagerID(l)) }()
	go func() { done <- m.Semaphore("{slot}permits", 1).SetLimit(ctx, 2) }()
	harness.Eventually(t, "both are refused", func() bool {
		return len(done) > 0 || refused.has("{slot}held") && refused.has("{slot}permits")
	})
	require.NoError(t, c.EndMove(slot, to))
	require.NoError(t, harness.Receive(t, done))
	require.NoError(t, harness.Receive(t, done))
	harness.RequireBroken(t, l)
}

// setClockBack imitates what it does to the leases of "key" if the server's clock is set back.
func setClockBack(t *testing.T, b *harness.Bubble, by time.Duration) {
	sharers := protocol.KeysOf("key").Sharers
	for _, key := range []string{"key", sharers} {
		b.Client.PExpire(ctx, key, b.Server.TTL(key)+by)
	}
	for _, z := range b.Client.ZRangeWithScores(ctx, sharers, 0, -1).Val() {
		if z.Score > 0 {
			require.NoError(t, b.Client.ZIncrBy(ctx, sharers, float64(by.Milliseconds()), z.Member.(string)).Err())
		}
	}
}

func TestRenewalShortensALeaseInflatedByAClockJump(t *testing.T) {
	renew := redislock.WithAutoRenew(redislock.UntilUnlock)
	for name, take := range map[string]func(*redislock.LockManager, time.Duration, ...redislock.LockOption) (*redislock.Lock, error){
		"writer": func(m *redislock.LockManager, ttl time.Duration, opts ...redislock.LockOption) (*redislock.Lock, error) {
			return m.TryLock(ctx, "key", ttl, opts...)
		},
		"reader": sharings["reader"],
	} {
		t.Run(name, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				l, err := take(b.Manager, 3*time.Second, renew)
				require.NoError(t, err)
				setClockBack(t, b, time.Hour)
				time.Sleep(1500 * time.Millisecond)
				require.LessOrEqual(t, b.Server.TTL("key"), 3200*time.Millisecond)
				require.LessOrEqual(t, time.Until(l.ValidUntil()), b.Server.TTL("key"))

				require.NoError(t, l.Extend(ctx, 10*time.Minute))
				setClockBack(t, b, time.Hour)
				time.Sleep(1500 * time.Millisecond)
				require.InDelta(t, 10*time.Minute, b.Server.TTL("key"), float64(2*time.Second), "what it has asked for stays")
				require.LessOrEqual(t, time.Until(l.ValidUntil()), b.Server.TTL("key"))
				require.NoError(t, l.Unlock())
			})
		})
	}
}

// The renewal that cuts the lease arrives after a longer extension.
func TestLateRenewalDoesNotShortenALongerExtension(t *testing.T) {
	harness.InBubbleWithDelays(t, &harness.Bubble{}, func(t *testing.T, b *harness.Bubble, d *harness.Delayer) {
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		setClockBack(t, b, time.Hour)
		time.Sleep(1050 * time.Millisecond) // a renewal has seen it
		deliver := d.HoldRequest(l.Value())
		defer deliver()
		time.Sleep(100 * time.Millisecond)
		require.Nil(t, d.Request.Load())
		require.NoError(t, l.Extend(ctx, 10*time.Minute))
		deliver()
		time.Sleep(10 * time.Millisecond)
		require.Greater(t, time.Until(l.ValidUntil()), 9*time.Minute)
		require.LessOrEqual(t, time.Until(l.ValidUntil()), b.Server.TTL("key"))
		require.NoError(t, l.Unlock())
	})
}
