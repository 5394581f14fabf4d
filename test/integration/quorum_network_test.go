package integration

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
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
		require.NoError(t, acquire(t, m, "key", ttl).Unlock()) // so that all are connected
		ns.delay.Store(int64(2 * ttl))
		_, err := m.TryLock(ctx, "key", ttl)
		require.ErrorContains(t, err, "0 of 3 nodes answered within 17ms, as a ttl of 50ms wants it")
		require.NotErrorIs(t, err, redislock.ErrNotAcquired, "nobody said that it is taken")
		time.AfterFunc(500*time.Millisecond, func() { ns.delay.Store(0) })
		serve(t, m.Lock(ctx, "key", ttl))

		ns.delay.Store(int64(2 * ttl))
		began := time.Now()
		require.ErrorContains(t, soon(t, m.Lock(ctx, "key", ttl)).Err, "0 of 3 nodes answered")
		require.Less(t, time.Since(began), 2*time.Second)
		ns.delay.Store(0)
	})
}

// Whoever asks for a key during the vote of another splits it. So the longer a vote takes, the further apart
// managers have to try; and a lease of a few round trips is enough for a vote.
func TestQuorumOverALongWay(t *testing.T) {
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
	rounds := rounds(16)
	var free time.Duration // in all, while somebody waited
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // or votes without end are a test without end
		defer cancel()
		var wg sync.WaitGroup
		since := time.Now()
		for range managers {
			p := q.process()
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
		q.isFar(roundTrip, &wg)
	})
	t.Log("the key was free for", free/time.Duration(managers*rounds))
	assert.Less(t, free/time.Duration(managers*rounds), most)
}

// isFar has all requests take half the round trip to one and a half until the group is done.
func (q *quorumBubble) isFar(roundTrip time.Duration, until *sync.WaitGroup) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		until.Wait()
	}()
	for {
		var over bool
		select {
		case <-done:
			over = true
		case <-time.After(time.Millisecond):
		}
		for _, p := range q.processes {
			for _, w := range p.ways {
				w.delay.Store(int64(roundTrip/2 + rand.N(roundTrip)))
				if over {
					w.delay.Store(0)
				}
			}
		}
		if over {
			return
		}
	}
}

// A lock is found lost while an extension is under way, and not by its answers: Extend says so all the same.
func TestQuorumExtendOfALockThatIsLostMeanwhile(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		l := acquire(t, p.LockManager, "key", 9*time.Second)
		time.Sleep(time.Millisecond) // or Extend is no later than the nodes' votes
		require.NoError(t, q.servers[1].Set("key", "foreign"))
		require.NoError(t, l.Extend(ctx, 20*time.Second))
		synctest.Wait() // until the node has said that the key is another's
		// It is asked again whether it votes for the lock, and takes its time.
		p.ways[1].meets("vote.lua", fate{after: 5 * time.Millisecond})
		require.NoError(t, l.Extend(ctx, 30*time.Second))
		q.servers[0].Del("key")
		require.ErrorIs(t, l.Extend(ctx, 40*time.Second), redislock.ErrLost)
	})
}

// A near manager locks other keys all the time. So nodes that a far one's vote reaches one after the other answer different
// tokens, and have to confirm the highest: a vote has time for that as well.
func TestQuorumConfirmsTokensOverALongWay(t *testing.T) {
	const roundTrip = 50 * time.Millisecond
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		near, far := q.process(), q.process()
		require.NoError(t, acquire(t, far.LockManager, "key", time.Minute).Unlock()) // so that all are connected
		for node, w := range far.ways {
			w.delay.Store(int64(roundTrip * time.Duration(8+2*node) / 10))
		}
		busy, rest := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() {
			for busy.Err() == nil {
				assert.NoError(t, acquire(t, near.LockManager, "another", time.Minute).Unlock())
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
		for _, w := range far.ways {
			w.delay.Store(0)
		}
	})
}
