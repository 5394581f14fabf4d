package quorum

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// quietProcess starts a process that has connected to all nodes and loaded its scripts.
func quietProcess(t *testing.T, q *harness.QuorumBubble, opts ...redislock.Option) *harness.QuorumProcess {
	p := q.Process(append(opts, redislock.WithLogger(new(harness.LogBuffer).Logger()))...)
	require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
	synctest.Wait()
	return p
}

// withoutSubscription returns the options of a manager that does not subscribe to the nodes.
func withoutSubscription() []redislock.Option {
	return []redislock.Option{redislock.WithPolling(time.Second), redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}
}

// breakHolder takes the key from whoever holds it.
func breakHolder(t *testing.T, p *harness.QuorumProcess, key string) {
	info, err := p.Inspect(ctx, key)
	require.NoError(t, err)
	require.NoError(t, p.Break(ctx, key, info.Holders[0].ID))
}

// A holder that was cut off reconnects to the nodes one by one. It must not assume each time that only this node has
// lost the key.
func TestQuorumDoesNotRestoreALockThatAnotherHasHeld(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		holder, other := quietProcess(t, q), quietProcess(t, q)
		l := harness.Acquire(t, holder.LockManager, "key", 5*time.Minute)
		time.Sleep(2 * time.Second)
		for _, w := range holder.Ways {
			w.GoAway()
		}
		breakHolder(t, other, "key")
		require.NoError(t, harness.Acquire(t, other.LockManager, "key", time.Minute).Unlock())
		time.Sleep(15 * time.Second)
		for _, w := range holder.Ways {
			w.ComeBack()
			time.Sleep(5 * time.Second)
		}
		require.ErrorIs(t, l.Extend(ctx, time.Minute), redislock.ErrLost)
		q.RequireFree("key")
	})
}

// A broken lock is not restored when nodes with different latencies report the loss one after the other.
func TestQuorumDoesNotRestoreABrokenLock(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		holder, other := quietProcess(t, q, withoutSubscription()...), quietProcess(t, q)
		l := harness.Acquire(t, holder.LockManager, "key", time.Minute)
		time.Sleep(2500 * time.Millisecond)
		holder.Ways[1].Delay.Store(int64(80 * time.Millisecond))
		holder.Ways[2].Delay.Store(int64(200 * time.Millisecond))
		breakHolder(t, other, "key")
		time.Sleep(3 * time.Second)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		q.RequireFree("key")
	})
}

// A node that has failed a vote is asked about one lock at a time, but only until it answers.
func TestQuorumRestoresManyLocksAfterAFailedVote(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := quietProcess(t, q)
		const locks = 40
		for i := range locks {
			harness.Acquire(t, p.LockManager, fmt.Sprint("key", i), 5*time.Minute)
		}
		time.Sleep(2 * time.Second)
		p.Ways[2].GoAway()
		q.Servers[2].FlushAll()
		require.NoError(t, harness.Acquire(t, p.LockManager, "brief", time.Second).Unlock())
		time.Sleep(10 * time.Second)
		p.Ways[2].ComeBack()
		time.Sleep(3 * time.Second)
		restored := 0
		for i := range locks {
			if q.Servers[2].Exists(fmt.Sprint("key", i)) {
				restored++
			}
		}
		require.Equal(t, locks, restored)
	})
}

// The votes of a waiter that polls take a returning node again and again, which is imitated here. The holder has to find
// a gap between them before the next node stops. A key that stays on the node is not worth that haste.
func TestQuorumRestoresALockBetweenTheVotesOfAPoller(t *testing.T) {
	for _, polls := range []bool{true, false} {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p, node := quietProcess(t, q), q.Servers[2]
			l := harness.Acquire(t, p.LockManager, "key", 5*time.Minute)
			time.Sleep(2 * time.Second)
			p.Ways[2].GoAway()
			require.NoError(t, node.Set("key", "a rival's"))
			node.SetTTL("key", time.Minute)
			time.Sleep(time.Second)
			p.Ways[2].ComeBack()
			run := func(d time.Duration) {
				for range d / (20 * time.Millisecond) {
					if polls {
						node.SetTTL("key", time.Minute)
					}
					time.Sleep(20 * time.Millisecond)
				}
			}
			run(3 * time.Second)
			before := node.CommandCount()
			run(2 * time.Second)
			commands := node.CommandCount() - before
			run(200 * time.Millisecond) // to the middle of a slow round
			node.Del("key")
			if polls {
				time.Sleep(60 * time.Millisecond)
			} else {
				require.Less(t, commands, 40)
				time.Sleep(time.Second)
			}
			node.CheckGet(t, "key", l.Value())
		})
	}
}

// One key that is taken again and again does not have the node asked more often about many that stay.
func TestQuorumHurriesNoLargeRoundOfRestores(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p, node := quietProcess(t, q), q.Servers[2]
		const locks = 30
		for i := range locks {
			require.NoError(t, node.Set(fmt.Sprint("key", i), "a rival's"))
			harness.Acquire(t, p.LockManager, fmt.Sprint("key", i), 5*time.Minute)
		}
		time.Sleep(3 * time.Second)
		before := node.CommandCount()
		for range 100 {
			node.SetTTL("key0", time.Minute)
			time.Sleep(20 * time.Millisecond)
		}
		require.Less(t, node.CommandCount()-before, locks*40)
	})
}

// A node that returns with its keys has missed the extensions, so its lease is brought up to date.
func TestQuorumBringsALeaseUpToDateOnAReturningNode(t *testing.T) {
	for name, opts := range map[string][]redislock.Option{"default": nil, "no subscription": withoutSubscription()} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				p := quietProcess(t, q, opts...)
				harness.Acquire(t, p.LockManager, "older", 5*time.Minute)
				l := harness.Acquire(t, p.LockManager, "key", time.Minute)
				time.Sleep(2 * time.Second)
				p.Ways[2].GoAway()
				require.NoError(t, l.Extend(ctx, 5*time.Minute))
				time.Sleep(15 * time.Second)
				p.Ways[2].ComeBack()
				time.Sleep(3 * time.Second)
				require.InDelta(t, time.Until(l.ValidUntil()), q.Servers[2].TTL("key"), float64(time.Second))
			})
		})
	}
}

// Votes that are queued for a slow node are dropped without any connection failure. Their locks are restored on that
// node later.
func TestQuorumRestoresLocksWhoseVotesWereNotSent(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := quietProcess(t, q)
		harness.Acquire(t, p.LockManager, "older", 5*time.Minute)
		time.Sleep(2 * time.Second)
		const locks = 15
		p.Ways[2].Meets("vote.lua", slices.Repeat([]harness.Fate{{Before: 2 * time.Second}}, 10)...)
		for i := range locks {
			harness.Acquire(t, p.LockManager, fmt.Sprint("key", i), 5*time.Minute)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		for i := range locks {
			require.True(t, q.Servers[2].Exists(fmt.Sprint("key", i)), i)
		}
	})
}

// outOfMemory is the OOM error of Redis.
type outOfMemory struct{}

func (outOfMemory) Error() string { return harness.OutOfMemory }
func (outOfMemory) RedisError()   {}

// A node that is out of memory is reported as not voting, although it still extends the locks that it has.
func TestQuorumReportsAnOutOfMemoryNodeThatStillExtends(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		log := new(harness.LogBuffer)
		p := q.Process(redislock.WithLogger(log.Logger()))
		began := time.Now()
		p.Ways[2].Client.AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
			if time.Since(began) > time.Second && harness.IsScript(cmds[0], "vote.lua") {
				harness.AsIfWritten(cmds)
				return harness.FailAll(cmds, outOfMemory{})
			}
			return next(ctx, cmds)
		}))
		l := harness.Acquire(t, p.LockManager, "long", time.Minute)
		for range 10 {
			time.Sleep(time.Second)
			require.NoError(t, harness.Acquire(t, p.LockManager, "key", time.Minute).Unlock())
			synctest.Wait()
			require.NoError(t, l.Extend(ctx, time.Minute))
			synctest.Wait()
		}
		require.Contains(t, log.String(), "a node does not vote")
		require.Equal(t, 1, p.Stats().NodesAway)
	})
}

// A try behind a local waiter whose votes keep failing gets that waiter's error, not "taken".
func TestQuorumTryBehindAStuckWaiterDoesNotReportTaken(t *testing.T) {
	for name, fault := range map[string]func(*harness.QuorumBubble, *harness.QuorumProcess){
		"nobody has won the vote": func(q *harness.QuorumBubble, _ *harness.QuorumProcess) { _ = q.Servers[1].Set("key", "another") },
		"no majority":             func(_ *harness.QuorumBubble, p *harness.QuorumProcess) { p.Ways[0].GoAway(); p.Ways[1].GoAway() },
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				p := quietProcess(t, q)
				try := func() error {
					ran, err := p.TryDo(ctx, "key", time.Minute, func(context.Context) error { return nil })
					require.False(t, ran)
					return err
				}
				require.NoError(t, q.Servers[0].Set("key", "one"))
				require.NoError(t, q.Servers[1].Set("key", "one"))
				p.Lock(ctx, "key", time.Minute)
				time.Sleep(time.Second)
				require.NoError(t, try())
				fault(q, p)
				time.Sleep(5 * time.Second)
				require.ErrorContains(t, try(), name)
			})
		})
	}
}

// Two nodes restart empty, one well after the other. The check that follows the first restart is delayed on its way to
// the second node. Two nodes then answer that they lack the lock, which they never did at the same time.
func TestQuorumLockSurvivesADelayedCheck(t *testing.T) {
	for name, c := range map[string]struct {
		ttl      time.Duration
		restored bool
	}{
		"with a renewal in between": {9 * time.Second, true},
		"without one":               {time.Hour, true},
		"but not a true loss":       {time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				var clients []redis.UniversalClient
				var ways [3]harness.Bubble
				for i, server := range q.Servers {
					ways[i].Server = server
					clients = append(clients, redis.NewClient(ways[i].ClientOptions(i)))
					defer clients[i].Close()
				}
				delayedUntil := time.Now().Add(5 * time.Second)
				clients[1].AddHook(harness.PipelineHook(func(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
					if slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return harness.IsScript(cmd, "check.lua") }) &&
						time.Until(delayedUntil) < 4*time.Second {
						time.Sleep(time.Until(delayedUntil))
					}
					return next(ctx, cmds)
				}))
				m, err := redislock.NewQuorumManager(clients, redislock.WithKeyspaceEvents(redislock.KeyspaceOff))
				require.NoError(t, err)
				defer m.Close()
				l := harness.Acquire(t, m, "key", c.ttl, redislock.WithAutoRenew(redislock.UntilUnlock))
				defer l.Unlock()

				time.Sleep(1500 * time.Millisecond)
				q.Servers[0].Del("key")
				ways[0].Cut()
				time.Sleep(3400 * time.Millisecond)
				require.True(t, q.Servers[0].Exists("key"), "the first node has the lock again")
				q.Servers[1].Del("key")
				if !c.restored {
					q.Servers[0].Del("key")
				}
				time.Sleep(time.Second)
				require.Equal(t, c.restored, l.Err() == nil, "%v", l.Err())
			})
		})
	}
}

// A holder subscribes to the nodes only after a while. A restart before that breaks no subscription.
func TestQuorumRestoresALockOnANodeThatRestartsBeforeTheSubscription(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := quietProcess(t, q)
		l := harness.Acquire(t, p.LockManager, "key", 5*time.Minute)
		time.Sleep(time.Millisecond)
		p.Ways[2].Cut()
		q.Servers[2].FlushAll()
		time.Sleep(time.Second)
		q.Servers[2].CheckGet(t, "key", l.Value())
	})
}
