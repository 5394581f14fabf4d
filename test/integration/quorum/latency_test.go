package quorum

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// Quorums over a network that takes its time.

// Nodes that are slow for half a second do not end a call that may wait, however short its
// TTL is; TryLock says how little time they had.
func TestQuorumShortTTLOutlivesSlowNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ns := startBubbleNodes(t)
		defer ns.close()
		m := ns.manager()
		const ttl = 50 * time.Millisecond
		require.NoError(t, harness.Acquire(t, m, "key", ttl).Unlock()) // so that all are connected
		ns.delay.Store(int64(2 * ttl))
		_, err := m.TryLock(ctx, "key", ttl)
		require.ErrorContains(t, err, "0 of 3 nodes answered within 17ms, as a ttl of 50ms wants it")
		require.NotErrorIs(t, err, redislock.ErrNotAcquired, "nobody said that it is taken")
		time.AfterFunc(500*time.Millisecond, func() { ns.delay.Store(0) })
		harness.Serve(t, m.Lock(ctx, "key", ttl))

		ns.delay.Store(int64(2 * ttl))
		began := time.Now()
		require.ErrorContains(t, harness.Soon(t, m.Lock(ctx, "key", ttl)).Err, "0 of 3 nodes answered")
		require.Less(t, time.Since(began), 2*time.Second)
		ns.delay.Store(0)
	})
}

// Whoever asks for a key during the vote of another splits it. So the longer a vote takes, the further apart
// managers have to try; and a lease of a few round trips is enough for a vote.
func TestQuorumOverALongWay(t *testing.T) {
	harness.SkipIfShort(t)
	t.Run("leases of a few round trips", func(t *testing.T) {
		requireFreeFor(t, 120*time.Millisecond, 6, 30*time.Millisecond, 300*time.Millisecond)
	})
	t.Run("many managers", func(t *testing.T) {
		requireFreeFor(t, 385*time.Millisecond, 12, 100*time.Millisecond, 3*time.Second)
	})
}

// requireFreeFor has managers far from the nodes have a key in turn, and checks for how long it is free between
// two of them on average.
func requireFreeFor(t *testing.T, most time.Duration, managers int, roundTrip, ttl time.Duration) {
	rounds := harness.Rounds(16)
	var free time.Duration // in all, while somebody waited
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // or votes without end are a test without end
		defer cancel()
		var wg sync.WaitGroup
		since := time.Now()
		for range managers {
			p := q.Process()
			wg.Go(func() {
				for range rounds {
					l := p.Lock(ctx, "key", ttl)
					if !assert.NoError(t, l.Wait().Err) {
						return
					}
					free += time.Since(since)
					time.Sleep(time.Millisecond)
					since = time.Now()
					assert.NoError(t, l.Unlock())
				}
			})
		}
		q.IsFar(roundTrip, &wg)
	})
	t.Log("the key was free for", free/time.Duration(managers*rounds))
	assert.Less(t, free/time.Duration(managers*rounds), most)
}

// A lock is found lost while an extension is under way, and not by its answers: Extend says so all the same.
func TestQuorumExtendOfALockThatIsLostMeanwhile(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "key", 9*time.Second)
		time.Sleep(time.Millisecond) // or Extend is no later than the nodes' votes
		require.NoError(t, q.Servers[1].Set("key", "foreign"))
		require.NoError(t, l.Extend(ctx, 20*time.Second))
		synctest.Wait() // until the node has said that the key is another's
		// It is asked again whether it votes for the lock, and takes its time.
		p.Ways[1].Meets("vote.lua", harness.Fate{After: 5 * time.Millisecond})
		require.NoError(t, l.Extend(ctx, 30*time.Second))
		q.Servers[0].Del("key")
		require.ErrorIs(t, l.Extend(ctx, 40*time.Second), redislock.ErrLost)
	})
}

// A near manager locks other keys all the time. So nodes that a far one's vote reaches one after the other answer different
// tokens, and have to confirm the highest: a vote has time for that as well.
func TestQuorumConfirmsTokensOverALongWay(t *testing.T) {
	harness.SkipIfShort(t)
	const roundTrip = 50 * time.Millisecond
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		near, far := q.Process(), q.Process()
		require.NoError(t, harness.Acquire(t, far.LockManager, "key", time.Minute).Unlock()) // so that all are connected
		for node, w := range far.Ways {
			w.Delay.Store(int64(roundTrip * time.Duration(8+2*node) / 10))
		}
		busy, rest := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() {
			for busy.Err() == nil {
				assert.NoError(t, harness.Acquire(t, near.LockManager, "another", time.Minute).Unlock())
				time.Sleep(5 * time.Millisecond)
			}
		})
		for range 6 {
			time.Sleep(300 * time.Millisecond)
			l, err := far.TryLock(ctx, "key", 5*roundTrip)
			if assert.NoError(t, err) {
				assert.NoError(t, l.Unlock())
			}
		}
		rest()
		wg.Wait()
		for _, w := range far.Ways {
			w.Delay.Store(0)
		}
	})
}
