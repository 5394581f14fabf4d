package troubles

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

const (
	slowReply = 300 * time.Millisecond // a stall, for a pipeline that does not know of the load
	sharedKey = "{a}shared"

	secondVote = 4*slowReply + 20*time.Millisecond // with its backoff; a quorum's notice waits for it
)

// A congestion is a world whose own process gets slow replies. It records that process's commands.
type congestion struct {
	*world
	mu       sync.Mutex
	commands []string
}

func inCongestion(t *testing.T, kinds []topology, test func(t *testing.T, c *congestion)) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, end := newWorld(t, kind, trouble{fullPools: true})
				defer end()
				w.servers.hasEvents.Store(true)
				c := &congestion{world: w}
				c.begin()
				test(t, c)
			})
		})
	}
}

func (c *congestion) begin() {
	// Every pipeline learns the usual round trip, and the server the script for notices.
	held := harness.Acquire(c.t, c.own.LockManager, "{a}earlier", ttl)
	_, err := c.own.Acquire(c.ctx, "{a}earlier", ttl, redislock.WithWaitTimeout(100*time.Millisecond))
	require.Error(c.t, err)
	require.NoError(c.t, held.Unlock())
	time.Sleep(2 * time.Second)

	c.own.network.roundTrip.Store(int64(slowReply))
	for range 2 {
		require.NoError(c.t, c.own.Do(c.ctx, "{a}earlier", ttl, nothing))
	}
	record := func(command []string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.commands = append(c.commands, strings.Join(command, " "))
	}
	c.own.network.tap.Store(&record)
}

func (c *congestion) hasSent(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.commands, func(command string) bool { return strings.Contains(command, text) })
}

func (c *congestion) hasWatched() bool { return c.hasSent(protocol.KeyspaceChannel(0, sharedKey)) }

func (c *congestion) hasNotified() bool { return c.hasSent(protocol.DigestOf("ring.lua")) }

var withQueues = []topology{single, cluster}

func TestCongestionPutsOffWatching(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute)
		c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(3 * time.Second)
		require.False(t, c.hasWatched())
		time.Sleep(3 * time.Second)
		require.True(t, c.hasWatched(), "the rechecks of long waits would keep the server congested")
	})
}

func TestDeletedKeyIsFoundInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute)
		l := c.own.Lock(c.ctx, sharedKey, time.Minute)
		time.Sleep(2 * time.Second)
		c.servers.stores[0].Del(sharedKey)
		harness.RequireTakesAtMost(t, time.Second+2*slowReply, func() { require.NoError(t, l.Wait().Err) })
	})
}

func TestKeyOfAnotherProgramIsWatchedInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		require.NoError(t, c.servers.stores[0].Set(sharedKey, "theirs"))
		c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(8 * slowReply)
		require.True(t, c.hasWatched())
	})
}

func TestFirstWaiterNotifiesTheHolderAtOnceInCongestion(t *testing.T) {
	inCongestion(t, topologies, func(t *testing.T, c *congestion) {
		contended := harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute).Contended()
		c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(4 * slowReply)
		if c.topology == quorum {
			time.Sleep(secondVote)
		}
		require.True(t, harness.IsClosed(contended))
		time.Sleep(time.Second)
		require.False(t, c.hasSent("get "+protocol.ManagerOf("")), "the holder's name was looked up")
		require.False(t, c.hasSent(protocol.TextOf("scout.lua")), "the notice was taken for stalled")
	})
}

func TestSecondWaiterNotifiesAnEarlierHolderAsUsualInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		c.other.Lock(c.ctx, sharedKey, ttl) // may leave before its own notice
		c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(4*slowReply + 600*time.Millisecond) // it has joined, and checked the queue once
		require.True(t, c.hasNotified())
	})
}

func TestNoticeToALaterHolderWaitsInCongestion(t *testing.T) {
	inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
		first := harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		second := c.other.Lock(c.ctx, sharedKey, ttl)
		c.own.Lock(c.ctx, sharedKey, ttl)
		time.Sleep(3 * slowReply) // it has joined
		require.NoError(t, first.Unlock())
		contended := second.Contended()
		time.Sleep(slowReply + time.Second)
		require.True(t, harness.IsClosed(contended), "the holder finds the queue itself")
		require.False(t, c.hasNotified())
		time.Sleep(time.Second)
		require.True(t, c.hasNotified())
	})
}

func TestNewWaiterDoesNotWaitForALateNoticeInCongestion(t *testing.T) {
	inCongestion(t, []topology{quorum}, func(t *testing.T, c *congestion) {
		first := harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		waiter := c.own.Lock(c.ctx, sharedKey, ttl)
		<-first.Contended()
		time.Sleep(1500 * time.Millisecond) // it has voted again, and its next notice is due in a second
		_ = waiter.Unlock()
		require.NoError(t, first.Unlock())
		second := harness.Acquire(t, c.other.LockManager, sharedKey, ttl)
		c.own.Lock(c.ctx, sharedKey, ttl)
		harness.RequireTakesAtMost(t, 2*slowReply+secondVote, func() { <-second.Contended() })
	})
}

func TestSlotStaysSubscribedUntilCongestionEnds(t *testing.T) {
	inCongestion(t, []topology{cluster}, func(t *testing.T, c *congestion) {
		harness.Acquire(t, c.other.LockManager, sharedKey, time.Minute)
		brief, cancel := context.WithTimeout(c.ctx, 4*slowReply)
		defer cancel()
		require.ErrorIs(t, c.own.Do(brief, sharedKey, ttl, nothing), context.DeadlineExceeded)
		time.Sleep(2 * time.Second)
		require.False(t, c.hasSent("sunsubscribe"))
		time.Sleep(3 * time.Second)
		require.True(t, c.hasSent("sunsubscribe"))
	})
}
