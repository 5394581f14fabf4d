package quorum

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file tests quorums over a slow network.

// Nodes that are slow for half a second do not fail a waiting call, however short its TTL is. TryLock fails, and its
// error says how long the nodes had to answer.
func TestQuorumWaiterWithShortTTLToleratesSlowNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ns := startBubbleNodes(t)
		defer ns.close()
		m := ns.manager()
		const ttl = 50 * time.Millisecond
		require.NoError(t, harness.Acquire(t, m, "key", ttl).Unlock()) // connects to all nodes
		ns.delay.Store(int64(2 * ttl))
		_, err := m.TryLock(ctx, "key", ttl)
		require.ErrorContains(t, err, "0 of 3 nodes answered within 17ms, the limit for a ttl of 50ms")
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

// Overlapping votes split the nodes, so managers must space their votes further apart on a slow network. A lease of a
// few round trips is enough for a vote.
func TestQuorumHandoverTimeOnASlowNetwork(t *testing.T) {
	harness.SkipIfShort(t)
	t.Run("leases of a few round trips", func(t *testing.T) {
		requireMeanIdleTime(t, 120*time.Millisecond, 6, 30*time.Millisecond, 300*time.Millisecond)
	})
	t.Run("many managers", func(t *testing.T) {
		requireMeanIdleTime(t, 385*time.Millisecond, 12, 100*time.Millisecond, 3*time.Second)
	})
}

// requireMeanIdleTime lets distant managers compete for a key, and checks the mean time for which the key is free
// between two holders.
func requireMeanIdleTime(t *testing.T, most time.Duration, managers int, roundTrip, ttl time.Duration) {
	rounds := harness.Rounds(16)
	var free time.Duration // the total time between holders
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // ends the test if no vote ever wins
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

// Extend returns ErrLost if another request finds the lock lost while the extension is in flight.
func TestQuorumExtendReportsAConcurrentLoss(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "key", 9*time.Second)
		time.Sleep(time.Millisecond) // so that Extend is sent strictly after the votes
		require.NoError(t, q.Servers[1].Set("key", "foreign"))
		require.NoError(t, l.Extend(ctx, 20*time.Second))
		synctest.Wait() // until the node has reported the foreign value
		// The vote that restores the lock on that node is slow.
		p.Ways[1].Meets("vote.lua", harness.Fate{After: 5 * time.Millisecond})
		require.NoError(t, l.Extend(ctx, 30*time.Second))
		q.Servers[0].Del("key")
		require.ErrorIs(t, l.Extend(ctx, 40*time.Second), redislock.ErrLost)
	})
}

// A near manager keeps locking other keys, so the nodes answer a far manager's vote with different tokens. The vote has
// enough time to confirm the highest token.
func TestQuorumConfirmsTokensOnASlowNetwork(t *testing.T) {
	harness.SkipIfShort(t)
	const roundTrip = 50 * time.Millisecond
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		near, far := q.Process(), q.Process()
		require.NoError(t, harness.Acquire(t, far.LockManager, "key", time.Minute).Unlock()) // connects to all nodes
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

// A renewal counts although the majority takes longer than a caller would wait for it.
func TestQuorumRenewsThroughASlowMajority(t *testing.T) {
	harness.SkipIfShort(t)
	const slow = 2 * time.Second
	for name, degrade := range map[string]func(ways []*harness.Way){
		"all nodes are slow": func(ways []*harness.Way) {
			for _, w := range ways {
				w.Delay.Store(int64(slow))
			}
		},
		"one is down, one is slow": func(ways []*harness.Way) {
			ways[0].GoAway()
			ways[1].Delay.Store(int64(slow))
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				p := q.Process()
				l := harness.Acquire(t, p.LockManager, "key", 30*time.Second, redislock.WithAutoRenew(time.Hour))
				time.Sleep(time.Second)
				degrade(p.Ways)
				time.Sleep(2 * time.Minute)
				require.NoError(t, l.Err())
				require.NoError(t, l.Unlock())
			})
		})
	}
}

// The first renewal is confirmed after its vote has ended, and its retries get no answer.
func TestQuorumCountsARenewalThatIsConfirmedLate(t *testing.T) {
	const ttl = 3 * time.Second // the renewal is sent after 1 s, and its vote waits for 0.7 s
	for late, kept := range map[time.Duration]bool{1500 * time.Millisecond: true, 2100 * time.Millisecond: false} {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p := q.Process()
			l := harness.Acquire(t, p.LockManager, "key", ttl, redislock.WithAutoRenew(time.Hour))
			require.NoError(t, l.Extend(ctx, ttl)) // loads the script
			first := l.ValidUntil()
			time.Sleep(ttl/3 - 100*time.Millisecond)
			for _, w := range p.Ways {
				w.Meets("extend.lua", harness.Fate{After: late})
				w.Meets("extend.lua", slices.Repeat([]harness.Fate{{After: time.Minute}}, 50)...)
			}
			time.Sleep(time.Until(first) + ttl/10)
			require.Equal(t, kept, l.Err() == nil, l.Err())
			require.LessOrEqual(t, l.ValidUntil().Sub(first), ttl/3, "the lease counts from the start of the vote")
		})
	}
}

// Twice a vote gets no answer, and neither does its release, which may still arrive. That spoils the next vote, but not
// the one after it, which has another owner value.
func TestQuorumCallOutlastsReleasesWithoutAnswer(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "key", time.Minute).Unlock()) // loads the scripts
		synctest.Wait()
		lost, late := harness.Fate{Lost: true}, harness.Fate{After: 400 * time.Millisecond, Lost: true}
		for _, w := range p.Ways {
			w.Meets("vote.lua", lost, lost)
			w.Meets("retract.lua", late, harness.Fate{}, late)
		}
		require.NoError(t, harness.Acquire(t, p.LockManager, "key", time.Minute).Unlock())
	})
}
