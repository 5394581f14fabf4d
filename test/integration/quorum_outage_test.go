package integration

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/inside"
)

// What a process does while some nodes of a quorum are away or slow for it, and what others
// see of that.

// A process got one node of three in a vote that it lost, and is slow to release it there. It
// wins the next vote with the two others. To extend the lock it does not count on the first,
// which is about to lose the key: another process would get that while the lock is held.
func TestQuorumExtensionCountsOnNoNodeThatIsToReleaseTheKey(t *testing.T) {
	for name, opts := range map[string][]redislock.LockOption{
		"Extend":        nil,
		"WithAutoRenew": {redislock.WithAutoRenew(20 * time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
				a, b := q.process(), q.process()
				for _, server := range q.servers[1:] {
					require.NoError(t, server.Set("key", "foreign"))
				}
				a.ways[0].meets("retract.lua", fate{before: 2500 * time.Millisecond})
				held := a.Lock(ctx, "key", 6*time.Second, opts...)
				synctest.Wait()
				for _, server := range q.servers[1:] {
					server.Del("key")
				}
				require.NoError(t, held.Wait().Err)
				time.Sleep(500 * time.Millisecond)
				a.ways[2].frozen.Store(true)
				if name == "Extend" {
					_ = held.Extend(ctx, 20*time.Second) // refused, or right
				}
				for err := redislock.ErrNotAcquired; err != nil; time.Sleep(100 * time.Millisecond) {
					_, err = b.TryLock(ctx, "key", time.Minute)
				}
				require.ErrorIs(t, held.Err(), redislock.ErrLost, "two holders")
			})
		})
	}
}

// A manager is closed while it can reach no node. A lock of its own is still held then, and
// Unlock releases it as soon as the nodes are back, so that nobody waits for the lease to end.
func TestQuorumUnlockReleasesAfterACloseAmidAnOutage(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		held := acquire(t, p.LockManager, "key", time.Hour)
		time.Sleep(time.Second)
		for _, w := range p.ways {
			w.goAway()
		}
		_, err := p.TryLock(ctx, "other", time.Minute)
		require.ErrorContains(t, err, "0 of 3 nodes answered")
		_ = p.Close()
		for _, w := range p.ways {
			w.comeBack()
		}
		require.NoError(t, held.Unlock())
		time.Sleep(time.Second)
		q.requireFree("key")
	})
}

// Nodes are restarted one after the other, and each has lost the key when it is back. A lock
// that is renewed comes to it again before the next one goes, and so it outlives them all.
func TestQuorumLockOutlivesNodesThatRestartInTurn(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		held := acquire(t, p.LockManager, "key", 10*time.Second, redislock.WithAutoRenew(redislock.UntilUnlock))
		for _, w := range p.ways {
			time.Sleep(time.Minute)
			w.goAway()
			time.Sleep(time.Minute)
			require.NoError(t, held.Err())
			w.comeBack()
		}
		require.NoError(t, held.Unlock())
	})
}

// TryLock is for a key that nobody waits for. If a waiter in the same process has not yet noticed that the key is free,
// TryLock does not take the key ahead of it.
func TestQuorumTryLockPassesNobodyWhoWaitsHere(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		a, b := q.process(), q.process()
		holder := acquire(t, b.LockManager, "key", time.Hour)
		waiter := a.Lock(ctx, "key", time.Hour)
		time.Sleep(time.Second)
		require.NoError(t, holder.Unlock())
		require.Zero(t, waiter.Token())
		_, err := a.TryLock(ctx, "key", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		serve(t, waiter)
	})
}

// A release of a caller's own value is on its way to the last of five nodes, while more locks
// by that value come and go. None of them counts on that node, where the release may take its
// key: with two others away, another process would get a majority as well.
func TestQuorumRemembersAReleaseOverSeveralLocks(t *testing.T) {
	inQuorumBubble(t, 5, func(t *testing.T, q *quorumBubble) {
		a, b := q.process(), q.process()
		first := acquire(t, a.LockManager, "key", time.Minute, worker)
		time.Sleep(200 * time.Millisecond)
		a.ways[4].meets("retract.lua", fate{lost: true}, fate{before: 1500 * time.Millisecond}) // it is sent twice
		require.NoError(t, first.Unlock())
		time.Sleep(50 * time.Millisecond)
		second := acquire(t, a.LockManager, "key", time.Minute, worker)
		a.ways[3].meets("retract.lua", fate{before: 200 * time.Millisecond})
		require.NoError(t, second.Unlock())
		time.Sleep(50 * time.Millisecond)
		third := acquire(t, a.LockManager, "key", time.Minute, worker)
		time.Sleep(350 * time.Millisecond) // the second has been released everywhere
		require.NoError(t, third.Unlock())
		time.Sleep(100 * time.Millisecond)

		a.ways[0].frozen.Store(true)
		a.ways[1].frozen.Store(true)
		_, err := a.TryLock(ctx, "key", time.Minute, worker)
		time.Sleep(2 * time.Second)
		_, otherErr := b.TryLock(ctx, "key", time.Minute)
		require.False(t, err == nil && otherErr == nil, "two holders")
	})
}

// A lock goes by an owner value that was released just before, and one node is slow to answer
// to that. The lock comes to this node too once it has: else it would be lost with the next
// node that is away.
func TestQuorumLockComesToANodeThatWasSlowToReleaseItsValue(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		before := acquire(t, p.LockManager, "key", 10*time.Second, worker)
		time.Sleep(time.Second)
		p.ways[2].meets("retract.lua", fate{before: 10 * time.Millisecond})
		require.NoError(t, before.Unlock())
		held := acquire(t, p.LockManager, "key", 10*time.Second, worker)
		time.Sleep(time.Second)
		require.Equal(t, []string{"worker", "worker", "worker"}, q.values("key"))
		require.NoError(t, held.Unlock())
	})
}

// A TryLock is under way as its manager is closed, and the answers come at about the time when
// Close gives up. Its caller is told that it has no lock, and no node keeps the key until the
// lease ends.
func TestQuorumTryLockAmidCloseLeavesNoKey(t *testing.T) {
	for _, slow := range []time.Duration{500, 930, 960, 980, 990} {
		t.Run((slow * time.Millisecond).String(), func(t *testing.T) {
			inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
				p := q.process()
				require.NoError(t, acquire(t, p.LockManager, "warm", time.Minute).Unlock())
				time.Sleep(100 * time.Millisecond)
				p.ways[0].meets("vote.lua", fate{after: (slow - 10) * time.Millisecond})
				p.ways[1].meets("vote.lua", fate{after: slow * time.Millisecond})
				p.ways[2].meets("vote.lua", fate{after: 1500 * time.Millisecond})
				result := make(chan error, 1)
				go func() {
					_, err := p.TryLock(ctx, "key", time.Hour)
					result <- err
				}()
				synctest.Wait()
				_ = p.Close()
				require.Error(t, <-result)
				time.Sleep(time.Minute)
				q.requireFree("key")
			})
		})
	}
}

// A lock is on two nodes of three, as the third was away, and one of the two hangs. The other
// one releases it, and so a majority is free of it: Unlock says that the lock is released.
func TestQuorumUnlockCountsNodesThatNeverHadTheLock(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		p.ways[0].goAway()
		held := acquire(t, p.LockManager, "key", time.Minute)
		time.Sleep(time.Second)
		p.ways[1].frozen.Store(true)
		require.NoError(t, held.Unlock())
	})
}

// What a lost vote got on one node is given back, and the answer to that is lost. The lock
// that is held since comes to that node all the same, and outlives another one.
func TestQuorumLockComesToANodeWhoseAnswerWasLost(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		require.NoError(t, acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		for _, server := range q.servers[1:] { // another program has a majority
			require.NoError(t, server.Set("key", "foreign"))
		}
		p.ways[0].meets("retract.lua", fate{after: 100 * time.Millisecond, lost: true})
		l := p.Lock(ctx, "key", 6*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(5 * time.Millisecond)
		for _, server := range q.servers[1:] {
			server.Del("key")
		}
		require.NoError(t, l.Wait().Err)
		time.Sleep(10 * time.Minute)
		p.ways[2].goAway()
		time.Sleep(time.Minute)
		require.NoError(t, l.Err(), "two nodes of three are fine")
		require.NoError(t, l.Unlock())
	})
}

// A node has lost its keys, and says so to an extension, which takes long. Others find out the
// same, and give it the lock again. The first answer is out of date then: Unlock releases there too.
func TestQuorumNodeThatWasGivenTheLockAgainReleasesIt(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		l := acquire(t, p.LockManager, "key", time.Hour)
		time.Sleep(200 * time.Millisecond)
		require.NoError(t, l.Extend(ctx, time.Hour))
		q.servers[2].FlushAll()
		p.ways[2].meets("extend.lua", fate{after: 100 * time.Millisecond})
		for range 3 {
			require.NoError(t, l.Extend(ctx, time.Hour))
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		require.Equal(t, l.Value(), q.values("key")[2], "the node was not given the lock again")
		require.NoError(t, l.Unlock())
		time.Sleep(time.Second)
		q.requireFree("key")
	})
}

// A manager is closed. Its lock is released while one node hangs, and another is not ready for
// a moment: that one is asked again at once.
func TestQuorumUnlockAfterCloseWaitsForNoNodeThatHangs(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		l := acquire(t, p.LockManager, "key", time.Minute)
		time.Sleep(time.Second)
		require.NoError(t, p.Close())
		p.ways[0].frozen.Store(true)
		q.servers[1].SetError("LOADING Redis is loading the dataset in memory")
		time.AfterFunc(50*time.Millisecond, func() { q.servers[1].SetError("") })
		start := time.Now()
		require.NoError(t, l.Unlock())
		require.Less(t, time.Since(start), time.Second)
	})
}

// One owner value is used again and again while a node hangs: no caller has to wait for that
// node, or is told that the value is in use.
func TestQuorumValueIsUsedInALoopBesideANodeThatHangs(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		require.NoError(t, acquire(t, p.LockManager, "warm", time.Minute).Unlock())
		p.ways[2].frozen.Store(true)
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

// The key of a lock is deleted, and the nodes say so to a renewal, a little too late to be counted. The lock is lost
// all the same: it does not come back to the nodes, from which others may have had it since.
func TestQuorumLossThatIsToldTooLateCounts(t *testing.T) {
	inQuorumBubble(t, 3, func(t *testing.T, q *quorumBubble) {
		p := q.process()
		p.ways[2].frozen.Store(true)
		warm := acquire(t, p.LockManager, "warm", time.Minute)
		time.Sleep(time.Second) // the node is known to be down, and nobody asks for a key out of turn
		require.NoError(t, warm.Unlock())
		l := acquire(t, p.LockManager, "key", 60*time.Millisecond, redislock.WithAutoRenew(time.Hour))
		for i, server := range q.servers {
			server.Del("key")
			// The first renewal is given up after 40 ms, and answered after 48. The next one is under way then, and after
			// 50 ms the third node is asked for its vote again, as would be those that have lost the key.
			p.ways[i].meets("extend.lua", fate{after: 28 * time.Millisecond}, fate{after: 28 * time.Millisecond})
		}
		time.Sleep(55 * time.Millisecond)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		time.Sleep(time.Second)
		q.requireFree("key")
	})
}

// Three nodes of five vote for a lock. Two of them lose the key, and another process has the lock for a moment.
// Only then the last two are reached: with what is left that is a majority again, which does not count.
func TestQuorumCountsOnNoNodeThatHasVotedForAnotherSince(t *testing.T) {
	inQuorumBubble(t, 5, func(t *testing.T, q *quorumBubble) {
		a, b := q.process(), q.process()
		for _, w := range a.ways[3:] { // before the holder first checks its key, after 20 ms, and would find it lost
			w.meets("vote.lua", fate{before: 10 * time.Millisecond})
		}
		held := acquire(t, a.LockManager, "key", 9*time.Second)
		for _, server := range q.servers[:2] {
			server.Del("key")
		}
		other, err := b.TryLock(ctx, "key", 9*time.Second)
		require.NoError(t, err)
		require.NoError(t, other.Unlock())
		time.Sleep(100 * time.Millisecond)
		require.Equal(t, []string{"", "", held.Value(), held.Value(), held.Value()}, q.values("key"))
		require.Error(t, held.Extend(ctx, 20*time.Second))
		time.Sleep(10 * time.Second)
		require.ErrorIs(t, held.Err(), redislock.ErrLost)
	})
}

// Without a majority nobody gets the lock, and a fresh call says why soon; one
// that knows the key to be taken goes on, and gets it when the nodes are back.
func TestQuorumWithoutAMajority(t *testing.T) {
	ns := startNodes(t, 3)
	m := ns.manager()
	holder := acquire(t, m, "held", time.Minute)
	waiter := m.Lock(ctx, "held", time.Minute)
	eventually(t, "the waiter has been refused", func() bool { return inside.Of(m).Hears("held") == 3 })
	ns.servers[0].Kill()
	ns.servers[1].Kill()

	r := soon(t, m.Lock(ctx, "key", time.Minute))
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

	ns.servers[0].Run()
	ns.servers[1].Run()
	serve(t, waiter)
	ns.requireClean("held")
	ns.requireClean("key")
}

func TestQuorumHasFrozen(t *testing.T) {
	ns := startNodes(t, 3)
	m := newQuorum(t, ns.clients(patientClient))
	t.Cleanup(ns.servers[0].Thaw)
	t.Cleanup(ns.servers[1].Thaw)
	var l *redislock.Lock
	withShortLease(t, func(ttl time.Duration) (ok bool) {
		l, ok = acquireShort(t, m, "held", 5*ttl)
		return ok
	})
	done, stalls := l.Done(), noteStalls(t)
	ns.servers[0].Freeze()
	ns.servers[1].Freeze()
	receive(t, done) // although Redis does not tell
	require.LessOrEqual(t, time.Since(l.ValidUntil()), stalls.allowance(), "told late")
	_, err := m.TryLock(ctx, "key", time.Minute)
	require.Error(t, err)
	require.Regexp(t, "[01] of 3 nodes answered", err.Error())
	ns.servers[0].Thaw()
	ns.servers[1].Thaw()
	eventually(t, "it works again", func() bool {
		l, err := m.TryLock(ctx, "key", time.Minute)
		return err == nil && l.Unlock() == nil
	})
	ns.requireClean("key")
}

// A node that was frozen while the lock was acquired hears of the release when it
// comes back, after the claim.
func TestQuorumReleaseReachesANodeThatWasFrozen(t *testing.T) {
	for _, outcome := range []string{"released", "cancelled"} {
		t.Run(outcome, func(t *testing.T) {
			ns := startNodes(t, 3)
			m := newQuorum(t, ns.clients(func(_ int, o *redis.Options) { o.ReadTimeout = 20 * time.Second }))
			l := acquire(t, m, "other", time.Minute) // so that all are connected
			eventually(t, "all nodes have it", func() bool { return ns.holders("other", l.Value()) == 3 })
			require.NoError(t, l.Unlock())
			ns.servers[2].Freeze()
			if outcome == "cancelled" {
				ns.set("key", "foreign", time.Minute, 0, 1)
				short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
				defer cancel()
				require.ErrorIs(t, soon(t, m.Lock(short, "key", time.Minute)).Err, context.DeadlineExceeded)
				require.NoError(t, ns.direct[0].Del(ctx, "key").Err())
				require.NoError(t, ns.direct[1].Del(ctx, "key").Err())
			} else {
				require.NoError(t, acquire(t, m, "key", time.Minute).Unlock())
			}
			ns.servers[2].Thaw()
			// All that was sent is answered, and all that had to follow has been sent.
			eventually(t, "nothing is under way", inside.Of(m).Idle)
			require.Zero(t, ns.direct[2].Exists(ctx, "key").Val(), "the claim is left")
		})
	}
}

// While a node hangs, what is kept for it does not grow with what is done
// meanwhile.
func TestQuorumNothingPilesUpForANodeThatHangs(t *testing.T) {
	ns := startNodes(t, 3)
	m := newQuorum(t, ns.clients(func(_ int, o *redis.Options) { o.ReadTimeout = 8 * time.Second }))
	require.NoError(t, acquire(t, m, "key", time.Minute).Unlock())
	ns.servers[2].Freeze()
	l := acquire(t, m, "key", time.Minute)
	eventually(t, "the node is known to hang", func() bool { return m.Stats().NodesAway == 1 })
	require.NoError(t, l.Unlock())
	most := 0
	for i := range 300 {
		l := acquire(t, m, fmt.Sprint("key", i%7), time.Minute)
		require.NoError(t, l.Extend(ctx, 2*time.Minute))
		require.NoError(t, l.Unlock())
		most = max(most, m.Stats().Requests)
	}
	t.Logf("at most %d requests were kept", most)
	// There were 900 requests. What is kept grows with the time that the node has hung, up to 64 batches.
	require.Less(t, most, 150)
	require.Less(t, inside.Of(m).Remembered(), 150)
	ns.servers[2].Thaw()
	eventually(t, "nothing is under way", inside.Of(m).Idle)
	for i := range 7 {
		ns.requireClean(fmt.Sprint("key", i))
	}
}
