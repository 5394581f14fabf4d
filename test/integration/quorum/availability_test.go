package quorum

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// One of several simultaneous tries for a free key wins, even if only two nodes answer in time and each is nearer to
// some callers.
func TestQuorumOneOfSimultaneousTriesWins(t *testing.T) {
	harness.SkipIfShort(t)
	for name, fault := range map[string]func(*harness.Way){
		"a node is down": (*harness.Way).GoAway,
		"a node hangs":   func(w *harness.Way) { w.Frozen.Store(true) },
		"a node is far":  func(w *harness.Way) { w.Delay.Store(int64(450 * time.Millisecond)) },
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				var all []*harness.QuorumProcess
				for i := range 6 {
					p := q.Process(redislock.WithLogger(new(harness.LogBuffer).Logger()))
					require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
					synctest.Wait()
					p.Ways[i%2].Delay.Store(int64(time.Millisecond))
					p.Ways[1-i%2].Delay.Store(int64(5 * time.Millisecond))
					fault(p.Ways[2])
					all = append(all, p)
				}
				for round := range 30 {
					var winners atomic.Int32
					var tries sync.WaitGroup
					for _, p := range all {
						tries.Go(func() {
							if _, err := p.TryLock(ctx, fmt.Sprint("key", round), 6*time.Second); err == nil {
								winners.Add(1)
							}
						})
					}
					tries.Wait()
					assert.EqualValues(t, 1, winners.Load(), "round %d", round)
				}
			})
		})
	}
}

// Rivals that kept their part of the near nodes during each wait for a far one would split each other's votes again and again.
func TestQuorumSplitVoteIsRepeatedWithoutTheFarNode(t *testing.T) {
	const ttl, far = 15 * time.Second, 300 * time.Millisecond
	// split returns once a try has lost its first vote, in which it has won only node 1.
	split := func(t *testing.T, q *harness.QuorumBubble, rivalsLease time.Duration) <-chan error {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		synctest.Wait()
		p.Ways[2].Delay.Store(int64(far))
		require.NoError(t, q.Servers[0].Set("key", "rival"))
		q.Servers[0].SetTTL("key", rivalsLease)
		require.NoError(t, q.Servers[2].Set("key", "another"))
		result := make(chan error, 1)
		go func() {
			_, err := p.TryLock(ctx, "key", ttl)
			result <- err
		}()
		synctest.Sleep(far)
		return result
	}
	requireFarNodeDecides := func(t *testing.T, q *harness.QuorumBubble, result <-chan error) {
		q.Servers[2].Del("key")
		began := time.Now()
		require.NoError(t, <-result)
		require.LessOrEqual(t, time.Since(began), far+250*time.Millisecond, "one pause, and one vote")
	}
	t.Run("against a rival's vote", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			result := split(t, q, ttl)
			for range 29 {
				q.Servers[0].SetTTL("key", ttl) // the rival votes again
				synctest.Sleep(10 * time.Millisecond)
				require.False(t, q.Servers[1].Exists("key"), "the try keeps the rival from a near node")
			}
			q.Servers[2].Del("key")
			for range 9 { // the rival stays, so the far node is asked again after a pause of at most 500 ms
				q.Servers[0].SetTTL("key", ttl)
				time.Sleep(100 * time.Millisecond)
			}
			require.Len(t, result, 1)
			require.NoError(t, <-result)
		})
	})
	t.Run("but not against an older key", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			requireFarNodeDecides(t, q, split(t, q, ttl/2))
		})
	})
	t.Run("nor if a near node gives no vote", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			q.Servers[0].SetError("OOM command not allowed when used memory > 'maxmemory'.")
			defer q.Servers[0].SetError("")
			requireFarNodeDecides(t, q, split(t, q, ttl))
		})
	})
}

// If no vote has a winner, no call says that the key is taken.
func TestQuorumSplitVoteIsNotReportedAsTaken(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, q.Servers[0].Set("key", "one"))
		require.NoError(t, q.Servers[1].Set("key", "another"))
		requireSplit := func(err error) {
			t.Helper()
			require.ErrorContains(t, err, "nobody has won the vote")
			require.False(t, errors.As(err, new(*redislock.HeldError)), err)
		}
		began := time.Now()
		ran, err := p.TryDo(ctx, "key", time.Minute, func(context.Context) error { return nil })
		require.False(t, ran)
		requireSplit(err)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		require.Equal(t, 5*time.Second, time.Since(began))
		_, err = p.TryLockAll(ctx, []string{"free", "key"}, time.Minute)
		requireSplit(err)

		// A waiter forgets the holder that it has seen.
		require.NoError(t, q.Servers[1].Set("key", "one"))
		time.AfterFunc(time.Second, func() { assert.NoError(t, q.Servers[1].Set("key", "another")) })
		_, err = p.Acquire(ctx, "key", time.Minute, redislock.WithWaitTimeout(5*time.Second))
		requireSplit(err)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		time.AfterFunc(3*time.Second, func() { q.Servers[0].Del("key") })
		l, err := p.TryLock(ctx, "key", time.Minute)
		require.NoError(t, err, "the try was still voting")
		require.NoError(t, l.Unlock())
	})
}

// A node gets its full time if it decides the vote, also while it is busy with earlier requests.
func TestQuorumWaitsForAFarNodeThatDecides(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		synctest.Wait()
		p.Ways[2].Delay.Store(int64(450 * time.Millisecond))
		require.NoError(t, q.Servers[0].Set("key", "leftover"))
		for range 3 {
			require.NoError(t, harness.Acquire(t, p.LockManager, "another", time.Minute).Unlock())
			time.Sleep(300 * time.Millisecond)
			l, err := p.TryLock(ctx, "key", time.Minute)
			require.NoError(t, err)
			require.NoError(t, l.Extend(ctx, time.Minute))
			require.NoError(t, l.Unlock())
		}
	})
}

// stallOneConnection leaves a request to the last node unanswered for a minute, and waits until the node seems to hang.
func stallOneConnection(t *testing.T, p *harness.QuorumProcess) {
	synctest.Wait()
	p.Ways[2].Meets("vote.lua", harness.Fate{After: time.Minute})
	require.NoError(t, harness.Acquire(t, p.LockManager, "stalled", time.Minute).Unlock())
	time.Sleep(2 * time.Second)
	p.Ways[2].Delay.Store(int64(200 * time.Millisecond))
}

// One stalled connection does not exclude a node from votes while the node answers over other connections.
func TestQuorumTryWaitsForADecidingNodeWithAStalledConnection(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, q.Servers[0].Set("key", "leftover"))
		stallOneConnection(t, p)
		l, err := p.TryLock(ctx, "key", time.Minute)
		require.NoError(t, err)
		require.NoError(t, l.Unlock())
	})
}

// An extension waits for a node that seems to hang if the other nodes cannot form a majority.
func TestQuorumExtensionWaitsForADecidingNodeWithAStalledConnection(t *testing.T) {
	t.Run("renewal, and a node lacks the lock", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			log := new(harness.LogBuffer)
			p := q.Process(redislock.WithLogger(log.Logger()))
			require.NoError(t, q.Servers[0].Set("key", "leftover"))
			l := harness.Acquire(t, p.LockManager, "key", 15*time.Second, redislock.WithAutoRenew(time.Hour))
			stallOneConnection(t, p)
			time.Sleep(20 * time.Second)
			require.NotContains(t, log.String(), "extension failed")
			require.NoError(t, l.Unlock())
		})
	})
	t.Run("Extend, and a node answers with errors", func(t *testing.T) {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p := q.Process()
			l := harness.Acquire(t, p.LockManager, "key", time.Minute)
			stallOneConnection(t, p)
			q.Servers[0].SetError("NOPERM this user has no permissions")
			require.NoError(t, l.Extend(ctx, time.Minute))
			q.Servers[0].SetError("")
			require.NoError(t, l.Unlock())
		})
	})
}

// Held locks return to each node before the next one restarts, long before any renewal.
func TestQuorumLocksSurviveARollingRestart(t *testing.T) {
	harness.SkipIfShort(t)
	for name, opts := range map[string][]redislock.Option{
		"default":         nil,
		"no subscription": {redislock.WithPolling(time.Second), redislock.WithKeyspaceEvents(redislock.KeyspaceOff)},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				quiet := redislock.WithLogger(new(harness.LogBuffer).Logger())
				holder, other := q.Process(append(opts, quiet)...), q.Process(quiet, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
				var locks []*redislock.Lock
				for i := range 10 {
					locks = append(locks, harness.Acquire(t, holder.LockManager, fmt.Sprint("key", i), time.Minute))
				}
				other.Lock(ctx, "key0", time.Minute)
				time.Sleep(time.Second)
				for node, server := range q.Servers {
					holder.Ways[node].GoAway()
					server.FlushAll()
					time.Sleep(time.Duration(node) * 2 * time.Second) // meanwhile the waiter votes there
					holder.Ways[node].ComeBack()
					time.Sleep(3 * time.Second)
				}
				for i, l := range locks {
					key := fmt.Sprint("key", i)
					require.Equal(t, []string{l.Value(), l.Value(), l.Value()}, q.Values(key))
					require.InDelta(t, time.Until(l.ValidUntil()), q.Servers[0].TTL(key), float64(time.Second), "the lease is no longer than before")
					require.NoError(t, l.Extend(ctx, time.Minute))
				}
			})
		})
	}
}

// A node that refuses votes counts in Stats.NodesAway until it votes again, and is logged once a minute.
func TestQuorumReportsANodeThatRefusesVotes(t *testing.T) {
	for name, c := range map[string]struct{ breakCmd, repairCmd []any }{
		"READONLY": {[]any{"replicaof", "127.0.0.1", 0}, []any{"replicaof", "no", "one"}},
		"NOPERM":   {[]any{"acl", "setuser", "default", "-eval", "-evalsha"}, []any{"acl", "setuser", "default", "+@all"}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			ns, log := harness.StartNodes(t, 3), new(harness.LogBuffer)
			m := ns.Manager(redislock.WithLogger(log.Logger()))
			lock := func() { require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock()) }
			require.NoError(t, ns.Direct[2].Do(ctx, c.breakCmd...).Err())
			harness.Eventually(t, "the node is logged", func() bool { lock(); return strings.Contains(log.String(), "a node does not vote") })
			for range 20 {
				lock()
			}
			require.Positive(t, m.Stats().NodesAway)
			require.Equal(t, 1, strings.Count(log.String(), "node=3"), log.String())
			require.Contains(t, log.String(), name)
			require.NoError(t, ns.Direct[2].Do(ctx, c.repairCmd...).Err())
			harness.Eventually(t, "the node counts again", func() bool { lock(); return m.Stats().NodesAway == 0 })
		})
	}
}

func TestQuorumReportsTwoAddressesOfOneServer(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		const alert = "two nodes of the quorum are the same server"
		log := new(harness.LogBuffer)
		work := func(p *harness.QuorumProcess) {
			for range 90 {
				require.NoError(t, harness.Acquire(t, p.LockManager, "key", time.Minute).Unlock())
				time.Sleep(time.Second)
			}
		}
		work(q.Process(redislock.WithLogger(log.Logger())))
		require.NotContains(t, log.String(), alert)
		p := q.Process(redislock.WithLogger(log.Logger()))
		p.Ways[1].Server = q.Servers[0]
		work(p)
		require.Equal(t, 2, strings.Count(log.String(), alert), "once a minute")
	})
}
