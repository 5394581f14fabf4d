package quorum

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file tests quorums in which some nodes are down or slow for one process.

// A process wins one of three nodes in a lost vote, and its release there is slow. It wins the next vote on the other
// two nodes. An extension must not count the first node, where the pending release would let another process in.
func TestQuorumExtensionIgnoresANodeWithAPendingRelease(t *testing.T) {
	for name, opts := range map[string][]redislock.LockOption{
		"Extend":        nil,
		"WithAutoRenew": {redislock.WithAutoRenew(20 * time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				a, b := q.Process(), q.Process()
				for _, server := range q.Servers[1:] {
					require.NoError(t, server.Set("key", "foreign"))
				}
				a.Ways[0].Meets("retract.lua", harness.Fate{Before: 2500 * time.Millisecond})
				held := a.Lock(ctx, "key", 6*time.Second, opts...)
				synctest.Wait()
				for _, server := range q.Servers[1:] {
					server.Del("key")
				}
				require.NoError(t, held.Wait().Err)
				time.Sleep(500 * time.Millisecond)
				a.Ways[2].Frozen.Store(true)
				if name == "Extend" {
					_ = held.Extend(ctx, 20*time.Second) // may fail, but must not report a lease that no majority has
				}
				for err := redislock.ErrNotAcquired; err != nil; time.Sleep(100 * time.Millisecond) {
					_, err = b.TryLock(ctx, "key", time.Minute)
				}
				require.ErrorIs(t, held.Err(), redislock.ErrLost, "two holders")
			})
		})
	}
}

// A manager is closed while no node is reachable. When the nodes are back, Unlock still releases its lock, so that
// nobody waits for the lease to end.
func TestQuorumUnlockWorksAfterCloseDuringAnOutage(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		held := harness.Acquire(t, p.LockManager, "key", time.Hour)
		time.Sleep(time.Second)
		for _, w := range p.Ways {
			w.GoAway()
		}
		_, err := p.TryLock(ctx, "other", time.Minute)
		require.ErrorContains(t, err, "0 of 3 nodes answered")
		_ = p.Close()
		for _, w := range p.Ways {
			w.ComeBack()
		}
		require.NoError(t, held.Unlock())
		time.Sleep(time.Second)
		q.RequireFree("key")
	})
}

// The nodes go down in turn, each for longer than the TTL. A renewed lock is restored on each node before the next goes
// down.
func TestQuorumRenewedLockSurvivesSuccessiveNodeOutages(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		held := harness.Acquire(t, p.LockManager, "key", 10*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		for _, w := range p.Ways {
			time.Sleep(time.Minute)
			w.GoAway()
			time.Sleep(time.Minute)
			require.NoError(t, held.Err())
			w.ComeBack()
		}
		require.NoError(t, held.Unlock())
	})
}

// TryLock is for a key that nobody waits for. If a waiter in the same process has not yet noticed that the key is free,
// TryLock does not take the key ahead of it.
func TestQuorumTryLockDoesNotOvertakeLocalWaiters(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		a, b := q.Process(), q.Process()
		holder := harness.Acquire(t, b.LockManager, "key", time.Hour)
		waiter := a.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		require.Zero(t, waiter.Token())
		_, err := a.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		harness.Serve(t, waiter)
	})
}

// A release of a chosen value is delayed on its way to the last of five nodes, while more locks with that value come
// and go. None of them counts that node, where the release may delete the key: with two other nodes down, another
// process could get a majority too.
func TestQuorumLateReleaseExcludesANodeForLaterLocks(t *testing.T) {
	harness.InQuorumBubble(t, 5, func(t *testing.T, q *harness.QuorumBubble) {
		a, b := q.Process(), q.Process()
		first := harness.Acquire(t, a.LockManager, "key", time.Minute, harness.WorkerValue)
		time.Sleep(200 * time.Millisecond)
		a.Ways[4].Meets("retract.lua", harness.Fate{Lost: true}, harness.Fate{Before: 1500 * time.Millisecond}) // the release is sent twice
		require.NoError(t, first.Unlock())
		time.Sleep(50 * time.Millisecond)
		second := harness.Acquire(t, a.LockManager, "key", time.Minute, harness.WorkerValue)
		a.Ways[3].Meets("retract.lua", harness.Fate{Before: 200 * time.Millisecond})
		require.NoError(t, second.Unlock())
		time.Sleep(50 * time.Millisecond)
		third := harness.Acquire(t, a.LockManager, "key", time.Minute, harness.WorkerValue)
		time.Sleep(350 * time.Millisecond) // the second has been released everywhere
		require.NoError(t, third.Unlock())
		time.Sleep(100 * time.Millisecond)

		a.Ways[0].Frozen.Store(true)
		a.Ways[1].Frozen.Store(true)
		_, err := a.TryLock(ctx, "key", time.Minute, harness.WorkerValue)
		time.Sleep(2 * time.Second)
		_, otherErr := b.TryLock(ctx, "key", time.Minute)
		require.False(t, err == nil && otherErr == nil, "two holders")
	})
}

// A lock reuses an owner value whose release one node is slow to answer. The lock is restored on that node after the
// answer, so that it survives the next node failure.
func TestQuorumRestoresALockAfterASlowReleaseOfItsValue(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		before := harness.Acquire(t, p.LockManager, "key", 10*time.Second, harness.WorkerValue)
		time.Sleep(time.Second)
		p.Ways[2].Meets("retract.lua", harness.Fate{Before: 10 * time.Millisecond})
		require.NoError(t, before.Unlock())
		held := harness.Acquire(t, p.LockManager, "key", 10*time.Second, harness.WorkerValue)
		time.Sleep(time.Second)
		require.Equal(t, []string{"worker", "worker", "worker"}, q.Values("key"))
		require.NoError(t, held.Unlock())
	})
}

// A TryLock is in flight when its manager is closed, and the answers arrive at about the time when Close gives up.
// TryLock fails, and no node keeps the key.
func TestQuorumTryLockDuringCloseLeavesNoKey(t *testing.T) {
	for _, slow := range []time.Duration{500, 930, 960, 980, 990} {
		t.Run((slow * time.Millisecond).String(), func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				p := q.Process()
				require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
				time.Sleep(100 * time.Millisecond)
				p.Ways[0].Meets("vote.lua", harness.Fate{After: (slow - 10) * time.Millisecond})
				p.Ways[1].Meets("vote.lua", harness.Fate{After: slow * time.Millisecond})
				p.Ways[2].Meets("vote.lua", harness.Fate{After: 1500 * time.Millisecond})
				result := make(chan error, 1)
				go func() {
					_, err := p.TryLock(ctx, "key", time.Hour)
					result <- err
				}()
				synctest.Wait()
				_ = p.Close()
				require.Error(t, <-result)
				time.Sleep(time.Minute)
				q.RequireFree("key")
			})
		})
	}
}

// A lock is on two of three nodes, and one of the two hangs. The other releases the lock, which leaves a majority free,
// so Unlock succeeds.
func TestQuorumUnlockCountsNodesThatNeverHadTheLock(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		p.Ways[0].GoAway()
		held := harness.Acquire(t, p.LockManager, "key", time.Minute)
		time.Sleep(time.Second)
		p.Ways[1].Frozen.Store(true)
		require.NoError(t, held.Unlock())
	})
}

// A lock is on two of three nodes, and one of the two loses it. Another caller can have had a majority since.
func TestQuorumUnlockFindsALossInEitherOrderOfAnswers(t *testing.T) {
	for _, last := range []int{1, 2} {
		harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
			p := quietProcess(t, q, withoutSubscription()...)
			require.NoError(t, q.Servers[0].Set("key", "foreign"))
			held := harness.Acquire(t, p.LockManager, "key", time.Minute)
			synctest.Wait()
			q.Servers[1].Del("key")
			p.Ways[last].Meets("retract.lua", harness.Fate{After: time.Millisecond})
			require.ErrorIs(t, held.Unlock(), redislock.ErrLost, "node %d answers last", last)
		})
	}
}

// A check finds that no node has the lock. Unlock comes while the manager looks up whether it was broken, and has no
// release to send.
func TestQuorumUnlockReportsALossThatACheckHasJustFound(t *testing.T) {
	for name, lock := range map[string]func(m *redislock.LockManager) *redislock.Lock{
		"Lock": func(m *redislock.LockManager) *redislock.Lock { return m.Lock(ctx, "key", time.Minute) },
		"LockAll": func(m *redislock.LockManager) *redislock.Lock {
			return m.LockAll(ctx, []string{"key", "other"}, time.Minute)
		},
		"WithValue": func(m *redislock.LockManager) *redislock.Lock {
			return m.Lock(ctx, "key", time.Minute, redislock.WithValue("mine"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
				p := quietProcess(t, q, withoutSubscription()...)
				time.Sleep(2 * time.Second)
				held := lock(p.LockManager)
				require.NoError(t, held.Wait().Err)
				synctest.Wait()
				for i, server := range q.Servers {
					server.Del("key")
					p.Ways[i].Meets("check.lua", harness.Fate{After: 50 * time.Millisecond})
				}
				time.Sleep(time.Second + 10*time.Millisecond) // the oldest lock is checked each second
				require.False(t, harness.IsClosed(held.Done()), "the holder has been told already")
				err := held.Unlock()
				require.ErrorIs(t, err, redislock.ErrNotHeld)
				require.ErrorIs(t, err, redislock.ErrLost)
			})
		})
	}
}

// The same with a third node that is down, and gets no release while Close is running.
func TestQuorumUnlockDuringCloseReportsALossThatACheckHasJustFound(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := quietProcess(t, q, withoutSubscription()...)
		time.Sleep(2 * time.Second)
		held := harness.Acquire(t, p.LockManager, "key", time.Minute)
		synctest.Wait()
		for i, server := range q.Servers[:2] {
			server.Del("key")
			p.Ways[i].Meets("check.lua", harness.Fate{After: 80 * time.Millisecond})
		}
		p.Ways[2].GoAway()
		time.Sleep(time.Second + 50*time.Millisecond)
		go p.Close()
		synctest.Wait()
		require.False(t, harness.IsClosed(held.Done()), "the holder has been told already")
		require.ErrorIs(t, held.Unlock(), redislock.ErrLost)
	})
}

// A re-entry and its Unlock send nothing, so no reply would tell them of the loss.
func TestQuorumReentryReportsALossThatACheckHasJustFound(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := quietProcess(t, q, withoutSubscription()...)
		time.Sleep(2 * time.Second)
		held := harness.InsideOf(t, p.Lock(ctx, "key", time.Minute))
		earlier := p.Lock(held, "key", time.Second, redislock.WithReentry())
		synctest.Wait()
		for i, server := range q.Servers {
			server.Del("key")
			p.Ways[i].Meets("check.lua", harness.Fate{After: 50 * time.Millisecond})
		}
		time.Sleep(time.Second + 10*time.Millisecond)
		require.False(t, harness.IsClosed(earlier.Done()), "the holder has been told already")
		later := p.Lock(held, "key", time.Second, redislock.WithReentry())
		require.ErrorIs(t, earlier.Unlock(), redislock.ErrLost)
		require.ErrorIs(t, later.Wait().Err, redislock.ErrLost)
	})
}

// The reply to the release after a lost vote is lost. The lock, won in a later vote, is still restored on that node,
// and survives the failure of another node.
func TestQuorumRestoresALockAfterALostReleaseReply(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		for _, server := range q.Servers[1:] { // another program has a majority
			require.NoError(t, server.Set("key", "foreign"))
		}
		p.Ways[0].Meets("retract.lua", harness.Fate{After: 100 * time.Millisecond, Lost: true})
		l := p.Lock(ctx, "key", 6*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(5 * time.Millisecond)
		for _, server := range q.Servers[1:] {
			server.Del("key")
		}
		require.NoError(t, l.Wait().Err)
		time.Sleep(10 * time.Minute)
		p.Ways[2].GoAway()
		time.Sleep(time.Minute)
		require.NoError(t, l.Err(), "two nodes of three are fine")
		require.NoError(t, l.Unlock())
	})
}

// A node has lost its keys, and its reply to an extension is slow. Later extensions restore the lock there. The slow
// reply is then stale, so Unlock must still release that node.
func TestQuorumUnlockReleasesARestoredNodeDespiteAStaleReply(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "key", time.Hour)
		time.Sleep(200 * time.Millisecond)
		require.NoError(t, l.Extend(ctx, time.Hour))
		q.Servers[2].FlushAll()
		p.Ways[2].Meets("extend.lua", harness.Fate{After: 100 * time.Millisecond})
		for range 3 {
			require.NoError(t, l.Extend(ctx, time.Hour))
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		require.Equal(t, l.Value(), q.Values("key")[2], "the node was not given the lock again")
		require.NoError(t, l.Unlock())
		time.Sleep(time.Second)
		q.RequireFree("key")
	})
}

// Unlock after Close retries a briefly unavailable node at once, without waiting for another node that hangs.
func TestQuorumUnlockAfterCloseDoesNotWaitForAHungNode(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "key", time.Minute)
		time.Sleep(time.Second)
		require.NoError(t, p.Close())
		p.Ways[0].Frozen.Store(true)
		q.Servers[1].SetError("LOADING Redis is loading the dataset in memory")
		time.AfterFunc(50*time.Millisecond, func() { q.Servers[1].SetError("") })
		start := time.Now()
		require.NoError(t, l.Unlock())
		require.Less(t, time.Since(start), time.Second)
	})
}

// One owner value is reused in a loop while a node hangs. No caller waits for that node, or fails because the value is
// in use.
func TestQuorumReusesAValueInALoopWhileANodeHangs(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		require.NoError(t, harness.Acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		p.Ways[2].Frozen.Store(true)
		time.Sleep(time.Second)
		start := time.Now()
		for range 20 {
			l, err := p.Acquire(ctx, "key", time.Minute, redislock.WithValue("worker-1"))
			require.NoError(t, err)
			require.NoError(t, l.Unlock())
		}
		require.Less(t, time.Since(start), 10*time.Second)
	})
}

// A lock's key is deleted, and the nodes report that just after the renewal has timed out. The lock is still lost and
// is not restored, because another caller may have held it meanwhile.
func TestQuorumLateRenewalRepliesStillReportTheLoss(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		p.Ways[2].Frozen.Store(true)
		warm := harness.Acquire(t, p.LockManager, "warm", time.Minute)
		time.Sleep(time.Second) // until the node is known to be down
		require.NoError(t, warm.Unlock())
		l := harness.Acquire(t, p.LockManager, "key", 60*time.Millisecond, redislock.WithAutoRenew(time.Hour))
		for i, server := range q.Servers {
			server.Del("key")
			// The first renewal times out at 40 ms and is answered at 48 ms, while the second is in flight. At 50 ms,
			// the manager would restore the lock on the nodes that lack it.
			p.Ways[i].Meets("extend.lua", harness.Fate{After: 28 * time.Millisecond}, harness.Fate{After: 28 * time.Millisecond})
		}
		time.Sleep(55 * time.Millisecond)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		time.Sleep(time.Second)
		q.RequireFree("key")
	})
}

// Three of five nodes vote for a lock. Two of them lose the key, and another process holds the lock briefly. The
// delayed votes then reach the last two nodes and form a majority again, which must not count.
func TestQuorumIgnoresNodesThatVotedForAnotherLockMeanwhile(t *testing.T) {
	harness.InQuorumBubble(t, 5, func(t *testing.T, q *harness.QuorumBubble) {
		a, b := q.Process(), q.Process()
		for _, w := range a.Ways[3:] { // before the holder first checks its key, after 20 ms, and would find it lost
			w.Meets("vote.lua", harness.Fate{Before: 10 * time.Millisecond})
		}
		held := harness.Acquire(t, a.LockManager, "key", 9*time.Second)
		for _, server := range q.Servers[:2] {
			server.Del("key")
		}
		other, err := b.TryLock(ctx, "key", 9*time.Second)
		require.NoError(t, err)
		require.NoError(t, other.Unlock())
		time.Sleep(100 * time.Millisecond)
		require.Equal(t, []string{"", "", held.Value(), held.Value(), held.Value()}, q.Values("key"))
		require.Error(t, held.Extend(ctx, 20*time.Second))
		time.Sleep(10 * time.Second)
		require.ErrorIs(t, held.Err(), redislock.ErrLost)
	})
}

// Without a majority, a new call fails soon and says why. A waiter that has found the key taken keeps waiting, and gets
// the lock when the nodes are back.
func TestQuorumWithoutAMajority(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := ns.Manager()
	holder := harness.Acquire(t, m, "held", time.Minute)
	waiter := m.Lock(ctx, "held", time.Minute)
	ns.AwaitSubscribers("held", 1) // the waiter has been refused
	ns.Servers[0].Kill()
	ns.Servers[1].Kill()

	r := harness.Soon(t, m.Lock(ctx, "key", time.Minute))
	require.ErrorContains(t, r.Err, "1 of 3 nodes answered")
	require.ErrorContains(t, r.Err, "connection refused")
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "1 of 3 nodes answered")
	require.NotErrorIs(t, err, redislock.ErrNotAcquired)
	err = holder.Extend(ctx, time.Minute)
	require.ErrorContains(t, err, "1 of 3 nodes answered")
	require.NotErrorIs(t, err, redislock.ErrNotHeld)
	require.NoError(t, holder.Err(), "the lease is not over")
	require.Error(t, holder.Unlock())

	ns.Servers[0].Run()
	ns.Servers[1].Run()
	harness.Serve(t, waiter)
	ns.RequireClean("held")
	ns.RequireClean("key")
}

func TestQuorumLossIsSignalledInTimeWhileAMajorityIsFrozen(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process()
		l := harness.Acquire(t, p.LockManager, "key", time.Second, redislock.WithAutoRenew(time.Hour))
		synctest.Wait()
		p.Ways[0].Frozen.Store(true)
		p.Ways[1].Frozen.Store(true)
		harness.Receive(t, l.Done())
		require.False(t, time.Now().After(l.ValidUntil()), "the loss was signalled after ValidUntil")
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
	})
}

func TestQuorumRecoversFromAFrozenMajority(t *testing.T) {
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := harness.NewQuorum(t, ns.Clients(withLongReadTimeout))
	t.Cleanup(ns.Servers[0].Thaw)
	t.Cleanup(ns.Servers[1].Thaw)
	var l *redislock.Lock
	harness.WithShortLease(t, func(ttl time.Duration) (ok bool) {
		l, ok = harness.AcquireShort(t, m, "held", 5*ttl)
		return ok
	})
	done := l.Done()
	ns.Servers[0].Freeze()
	ns.Servers[1].Freeze()
	harness.Receive(t, done) // without any reply from Redis
	require.LessOrEqual(t, time.Since(l.ValidUntil()), longReadTimeout/2, "it waited for the clients")
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.Error(t, err)
	require.Regexp(t, "[01] of 3 nodes answered", err.Error())
	ns.Servers[0].Thaw()
	ns.Servers[1].Thaw()
	harness.Eventually(t, "it works again", func() bool {
		l, err := m.TryLock(ctx, "key", time.Minute)
		return err == nil && l.Unlock() == nil
	})
	ns.RequireClean("key")
}

// A node that was frozen while the lock was acquired receives the release after the vote, when it resumes.
func TestQuorumReleaseReachesANodeThatWasFrozen(t *testing.T) {
	harness.Parallel(t)
	for _, outcome := range []string{"released", "cancelled"} {
		t.Run(outcome, func(t *testing.T) {
			ns := harness.StartNodes(t, 3)
			m := harness.NewQuorum(t, ns.Clients(func(_ int, o *redis.Options) { o.ReadTimeout = 20 * time.Second }))
			l := harness.Acquire(t, m, "other", time.Minute) // connects to all nodes
			harness.Eventually(t, "all nodes have it", func() bool { return ns.Holders("other", l.Value()) == 3 })
			require.NoError(t, l.Unlock())
			ns.Servers[2].Freeze()
			if outcome == "cancelled" {
				ns.Set("key", "foreign", time.Minute, 0, 1)
				short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
				defer cancel()
				require.ErrorIs(t, harness.Soon(t, m.Lock(short, "key", time.Minute)).Err, context.DeadlineExceeded)
				require.NoError(t, ns.Direct[0].Del(ctx, "key").Err())
				require.NoError(t, ns.Direct[1].Del(ctx, "key").Err())
			} else {
				require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock())
			}
			ns.Servers[2].Thaw()
			// Wait for all replies, and for the releases that follow them.
			harness.Eventually(t, "nothing is in flight", inside.Of(m).Idle)
			require.Zero(t, ns.Direct[2].Exists(ctx, "key").Val(), "the vote was not released")
		})
	}
}

// While a node hangs, the number of requests kept for it does not grow with the number of locks taken.
func TestQuorumNothingPilesUpForANodeThatHangs(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	ns := harness.StartNodes(t, 3)
	m := harness.NewQuorum(t, ns.Clients(func(_ int, o *redis.Options) { o.ReadTimeout = 8 * time.Second }))
	require.NoError(t, harness.Acquire(t, m, "key", time.Minute).Unlock())
	ns.Servers[2].Freeze()
	l := harness.Acquire(t, m, "key", time.Minute)
	harness.Eventually(t, "the node is known to hang", func() bool { return m.Stats().NodesAway == 1 })
	require.NoError(t, l.Unlock())
	most := 0
	for i := range 300 {
		l := harness.Acquire(t, m, fmt.Sprint("key", i%7), time.Minute)
		require.NoError(t, l.Extend(ctx, 2*time.Minute))
		require.NoError(t, l.Unlock())
		most = max(most, m.Stats().Requests)
	}
	t.Logf("at most %d requests were kept", most)
	// The test made 900 requests. The number kept grows only with the duration of the hang, up to 64 batches.
	require.Less(t, most, 150)
	require.Less(t, inside.Of(m).Remembered(), 150)
	ns.Servers[2].Thaw()
	harness.Eventually(t, "nothing is in flight", inside.Of(m).Idle)
	for i := range 7 {
		ns.RequireClean(fmt.Sprint("key", i))
	}
}
