package troubles

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests show what a waiter saves in congestion, and what that must not cost.

// slowDown gives a manager of the own process the subscription and the scripts of a waiter, and replies that take so long.
func (c *congestion) slowDown(m *redislock.LockManager, reply time.Duration) {
	c.own.network.roundTrip.Store(int64(usualRoundTrip))
	harness.Acquire(c.t, c.other.LockManager, "{a}wanted", time.Hour)
	m.Lock(c.ctx, "{a}wanted", time.Hour)
	time.Sleep(time.Second)
	c.own.network.roundTrip.Store(int64(reply))
	for range 3 {
		require.NoError(c.t, m.Do(c.ctx, "{a}earlier", ttl, nothing))
	}
}

// sentForKey returns the recorded commands that name the shared key.
func (c *congestion) sentForKey() (commands []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, command := range c.commands {
		if strings.Contains(command, sharedKey) {
			commands = append(commands, command)
		}
	}
	return commands
}

func TestWaitingCallCostsTwoRequestsInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, 400*time.Millisecond)
		holder := harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		ahead := c.other.Lock(c.ctx, sharedKey, ttl)
		waiter := c.own.Lock(c.ctx, sharedKey, ttl)
		for _, l := range []*redislock.Lock{holder, ahead} {
			time.Sleep(time.Second)
			harness.Serve(t, l)
		}
		harness.Serve(t, waiter)
		time.Sleep(ttl)
		require.Len(t, c.sentForKey(), 2)
	})
}

func TestWaiterThatHadToSubscribeNeedsNoRecheckInCongestion(t *testing.T) {
	inCongestion(t, []topology{cluster}, func(t *testing.T, c *congestion) {
		c.own.network.roundTrip.Store(int64(400 * time.Millisecond))
		holder := harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		ahead := c.other.Lock(c.ctx, sharedKey, ttl)
		waiter := c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(2 * time.Second)
		for _, l := range []*redislock.Lock{holder, ahead, waiter} {
			harness.Serve(t, l)
		}
		require.Len(t, c.sentForKey(), 4, "a claim's SET and MGET, a join and a release")
	})
}

func TestQuorumWaiterSubscribesOnlyBehindALastingHolderInCongestion(t *testing.T) {
	inCongestion(t, []topology{quorum}, func(t *testing.T, c *congestion) {
		harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute)
		c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(2 * slowReply) // too soon for the result of a second vote
		require.False(t, c.hasWatched())
		require.False(t, c.hasNotified())
		time.Sleep(2 * time.Second)
		require.True(t, c.hasWatched())
	})
}

// G11: the waiter ahead leaves without a notice, so the guess that the holder knows is wrong.
func TestHolderIsToldOfASecondWaiterInCongestion(t *testing.T) {
	const ms = time.Millisecond
	for reply, later := range map[time.Duration]time.Duration{100 * ms: 0, 300 * ms: time.Second, 400 * ms: 2 * time.Second} {
		t.Run(fmt.Sprint(reply), func(t *testing.T) {
			inCongestion(t, topologies, func(t *testing.T, c *congestion) {
				c.slowDown(c.own.LockManager, reply)
				contended := harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute).Contended()
				c.own.Lock(c.ctx, sharedKey, ttl)
				usual := 500*ms + 3*reply // a join, its recheck, and the notice
				harness.RequireTakesAtMost(t, usual+later, func() {
					time.Sleep(reply/2 - 5*ms)
					hasty := c.other.Lock(c.ctx, sharedKey, ttl)
					time.Sleep(10 * ms)
					_ = hasty.Unlock()
					require.False(t, harness.IsClosed(contended))
					<-contended
				})
			})
		})
	}
}

func TestBriefWaiterTellsTheHolderInCongestion(t *testing.T) {
	inCongestion(t, topologies, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, 400*time.Millisecond)
		harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute)
		c.other.Lock(c.ctx, sharedKey, ttl)
		require.Error(t, c.own.Do(c.ctx, sharedKey, ttl, nothing, redislock.WithWaitTimeout(time.Second)))
		require.Contains(t, strings.Join(c.sentForKey(), " "), protocol.DigestOf("ring.lua"))
	})
}

func TestWaiterWithTimeForTwoVotesDoesNotBackOffInCongestion(t *testing.T) {
	inCongestion(t, []topology{quorum}, func(t *testing.T, c *congestion) {
		for i := range 5 {
			key := fmt.Sprint(i)
			holder := harness.Acquire(t, c.other.LockManager, key, ttl)
			time.AfterFunc(slowReply, func() { _ = holder.Unlock() })
			brief, cancel := context.WithTimeout(c.ctx, 3*slowReply+50*time.Millisecond)
			_, err := c.own.Acquire(brief, key, ttl)
			cancel()
			require.NoError(t, err)
		}
	})
}

func TestSecondWaiterWatchesChangingHoldersOfAnotherProgramInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, 100*time.Millisecond)
		require.NoError(t, c.servers.stores[0].Set(sharedKey, "theirs"))
		c.other.Lock(c.ctx, sharedKey, ttl, redislock.WithWaitTimeout(500*time.Millisecond))
		c.own.Lock(c.ctx, sharedKey, ttl)
		for i := range 5 {
			time.Sleep(500 * time.Millisecond)
			require.NoError(t, c.servers.stores[0].Set(sharedKey, fmt.Sprint("theirs", i)))
		}
		require.True(t, c.hasWatched())
	})
}

// G4: a newcomer's join must not pass for the recheck of a patient waiter. That would begin a challenge whose end no caller sees.
func TestBriefWaitsGetPastVanishedWaitersInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		const lease = 2 * time.Second
		c.slowDown(c.own.LockManager, 100*time.Millisecond)
		harness.Acquire(t, c.other.LockManager, sharedKey, lease)
		c.other.Lock(c.ctx, sharedKey, lease)
		c.other.Lock(c.ctx, sharedKey, lease)
		time.Sleep(100 * time.Millisecond)
		c.other.network.each(func(c *conn) { c.silent.Store(true) })
		_ = c.other.clients[0].Close()

		var err error
		for range 4 {
			time.Sleep(lease)
			c.own.network.roundTrip.Add(int64(200 * time.Millisecond)) // a steady delay would come to count as distance
			require.NoError(t, c.own.Do(c.ctx, "{a}earlier", ttl, nothing))
			c.own.network.roundTrip.Add(-int64(200 * time.Millisecond))
			err = c.own.Do(c.ctx, sharedKey, lease, nothing, redislock.WithWaitTimeout(time.Second))
		}
		require.NoError(t, err)
	})
}

func TestMaxQueueAdmitsTheSecondCallerOfAFreeKeyInCongestion(t *testing.T) {
	inCongestion(t, topologies, func(t *testing.T, c *congestion) {
		m, err := c.own.newManager(redislock.WithMaxQueue(1))
		require.NoError(t, err)
		defer m.Close()
		c.slowDown(m, 100*time.Millisecond)
		first, second := m.Lock(c.ctx, sharedKey, ttl), m.Lock(c.ctx, sharedKey, ttl)
		require.ErrorIs(t, m.Lock(c.ctx, sharedKey, ttl).Wait().Err, redislock.ErrQueueFull)
		harness.Serve(t, first)
		harness.Serve(t, second)
	})
}

func TestFreeKeysAreClaimedInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, 100*time.Millisecond)
		for range 8 {
			require.NoError(t, c.own.Do(c.ctx, "{a}earlier", ttl, nothing))
		}
		require.NoError(t, c.own.Do(c.ctx, sharedKey, ttl, nothing))
		require.Contains(t, c.sentForKey()[2], protocol.DigestOf("free.lua"), "after the claim's SET and MGET")
	})
}

func TestUnknownPlaceIsZeroInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, slowReply)
		harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		c.other.Lock(c.ctx, sharedKey, ttl)
		brief, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		var held *redislock.HeldError
		require.ErrorAs(t, c.own.Do(brief, sharedKey, ttl, nothing), &held)
		require.Zero(t, held.Place)
	})
}
