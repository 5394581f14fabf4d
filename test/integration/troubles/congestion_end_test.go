package troubles

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// These tests show that congestion ends, and is seen if it does not.

// queueJobs makes n callers of the own process ask for the shared key, and returns their locks in order.
func (c *congestion) queueJobs(n int) (jobs []*redislock.Lock) {
	for range n {
		jobs = append(jobs, c.own.Lock(c.ctx, sharedKey, ttl))
	}
	return jobs
}

// Each holder is new, and of this library. But none hands the key over.
func TestQueueThatAnotherProgramReleasesIsWatchedInLightCongestion(t *testing.T) {
	for reply, watches := range map[time.Duration]bool{100 * time.Millisecond: true, 300 * time.Millisecond: false} {
		t.Run(fmt.Sprint(reply), func(t *testing.T) {
			inCongestion(t, withQueues, func(t *testing.T, c *congestion) {
				c.slowDown(c.own.LockManager, reply)
				jobs := c.queueJobs(10)
				for _, job := range jobs[:6] {
					require.NoError(t, job.Wait().Err)
					require.NoError(t, job.Detach())
					c.servers.stores[0].Del(sharedKey)
				}
				require.Equal(t, watches, c.hasWatched())
			})
		})
	}
}

// briefWaits are the ways to wait for a key for a limited time.
var briefWaits = map[string]func(c *congestion, key string, limit time.Duration) error{
	"deadline": func(c *congestion, key string, limit time.Duration) error {
		brief, cancel := context.WithTimeout(c.ctx, limit)
		defer cancel()
		return c.own.Lock(brief, key, ttl).Wait().Err
	},
	"wait timeout": func(c *congestion, key string, limit time.Duration) error {
		return c.own.Lock(c.ctx, key, ttl, redislock.WithWaitTimeout(limit)).Wait().Err
	},
	"several keys, deadline": func(c *congestion, key string, limit time.Duration) error {
		brief, cancel := context.WithTimeout(c.ctx, limit)
		defer cancel()
		return c.own.LockAll(brief, []string{key}, ttl).Wait().Err
	},
	"several keys, wait timeout": func(c *congestion, key string, limit time.Duration) error {
		return c.own.LockAll(c.ctx, []string{key}, ttl, redislock.WithWaitTimeout(limit)).Wait().Err
	},
}

func withBriefWaits(t *testing.T, test func(t *testing.T, c *congestion, wait func(key string, limit time.Duration) error)) {
	for name, wait := range briefWaits {
		t.Run(name, func(t *testing.T) {
			inCongestion(t, []topology{quorum}, func(t *testing.T, c *congestion) {
				test(t, c, func(key string, limit time.Duration) error { return wait(c, key, limit) })
			})
		})
	}
}

// Waiters that vote without a pause keep the nodes overloaded.
func TestBriefWaiterBacksOffInCongestion(t *testing.T) {
	const reply, limit, waits = 100 * time.Millisecond, 2400 * time.Millisecond, 3
	withBriefWaits(t, func(t *testing.T, c *congestion, wait func(string, time.Duration) error) {
		c.slowDown(c.own.LockManager, reply)
		var holders sync.WaitGroup
		defer holders.Wait()
		holders.Go(func() { // each vote finds a new one
			for i := range waits * (limit + 2*reply) / reply {
				for _, store := range c.servers.stores {
					assert.NoError(t, store.Set(sharedKey, fmt.Sprint(i)))
				}
				time.Sleep(reply)
			}
		})
		for range waits {
			require.Error(t, wait(sharedKey, limit))
		}
		votes := strings.Count(strings.Join(c.sentForKey(), " "), protocol.DigestOf("vote.lua")) / len(c.servers.stores)
		require.Less(t, votes, 55, "there are about 35 with a backoff, and 68 without")
	})
}

func TestBriefWaiterDoesNotBackOffPastItsEnd(t *testing.T) {
	const reply = 100 * time.Millisecond
	withBriefWaits(t, func(t *testing.T, c *congestion, wait func(string, time.Duration) error) {
		c.slowDown(c.own.LockManager, reply)
		for i := range 10 {
			key := fmt.Sprint(i)
			holder := harness.Acquire(t, c.other.LockManager, key, ttl)
			time.AfterFunc(2*reply, func() { _ = holder.Unlock() }) // after the try and the first vote of LockAll
			require.NoError(t, wait(key, 5*reply))
		}
	})
}

// The next waiter votes 100 ms after its manager got the key, so that the release and that vote are in flight together.
func TestManagerDoesNotBackOffFromItsOwnRelease(t *testing.T) {
	const reply = 80 * time.Millisecond
	inCongestion(t, []topology{quorum}, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, reply)
		jobs := c.queueJobs(10)
		require.NoError(t, jobs[0].Wait().Err)
		for i, next := range jobs[1:] {
			time.Sleep(150 * time.Millisecond)
			harness.RequireTakesAtMost(t, 2*reply, func() {
				require.NoError(t, jobs[i].Unlock())
				require.NoError(t, next.Wait().Err)
			})
		}
	})
}

// A rival that backs off finds the key free only while the busy manager backs off too.
func TestManagerWithARivalBacksOffFromItsOwnRelease(t *testing.T) {
	const reply = 80 * time.Millisecond
	inCongestion(t, []topology{quorum}, func(t *testing.T, c *congestion) {
		c.slowDown(c.own.LockManager, reply)
		jobs := c.queueJobs(16)
		require.NoError(t, jobs[0].Wait().Err)
		var longest time.Duration
		for i, next := range jobs[1:] {
			require.Error(t, c.other.Do(c.ctx, sharedKey, ttl, nothing, redislock.WithWaitTimeout(10*time.Millisecond)))
			time.Sleep(140 * time.Millisecond)
			released := time.Now()
			require.NoError(t, jobs[i].Unlock())
			require.NoError(t, next.Wait().Err)
			longest = max(longest, time.Since(released))
		}
		require.Greater(t, longest, 2*reply)
	})
}

func TestLastingCongestionIsLoggedOnce(t *testing.T) {
	for name, row := range map[string]struct {
		isLate  func(call int) bool
		records int
	}{
		"all replies late":   {func(int) bool { return true }, 1},
		"most replies late":  {func(call int) bool { return call%4 != 0 }, 1},
		"a few replies late": {func(call int) bool { return call < 3 }, 0},
		"one in eight late":  {func(call int) bool { return call%8 == 0 }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inCongestion(t, topologies, func(t *testing.T, c *congestion) {
				var log harness.LogBuffer
				m, err := c.own.newManager(redislock.WithLogger(log.Logger()))
				require.NoError(t, err)
				defer m.Close()
				c.slowDown(m, usualRoundTrip)
				for call := range 24 {
					c.own.network.roundTrip.Store(int64(usualRoundTrip))
					if row.isLate(call) {
						c.own.network.roundTrip.Store(int64(200 * time.Millisecond))
					}
					require.NoError(t, m.Do(c.ctx, sharedKey, ttl, nothing))
					time.Sleep(100 * time.Millisecond)
				}
				require.Equal(t, row.records, strings.Count(log.String(), "Redis seems congested"), log.String())
			})
		})
	}
}
