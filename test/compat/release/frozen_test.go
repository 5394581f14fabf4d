//go:build unix

package main

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/platform"
)

func (p *process) freeze(t *testing.T) {
	t.Helper()
	require.NoError(t, platform.Stop(p.cmd.Process))
}

func (p *process) thaw(t *testing.T) {
	t.Helper()
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGCONT))
}

// despiteStalls repeats a story until it reports that it went as planned. A challenge lasts only a moment, and a process
// misses it if the machine stands still.
func despiteStalls(t *testing.T, plan string, story func() bool) {
	t.Helper()
	for range 5 {
		if story() {
			return
		}
	}
	t.Fatal("it never happened that " + plan)
}

// A frozen process has the first waiters in line. The live waiter behind them waits for only one
// of their leases. Once thawed, they get their places back, and none takes its outdated grant for the lock.
func TestFrozenProcessOfAnotherVersion(t *testing.T) {
	const waiters = 4
	build(t, previous)
	for _, commits := range [][2]string{{previous, current}, {current, previous}} {
		t.Run(commits[0]+" is frozen before "+commits[1], func(t *testing.T) {
			despiteStalls(t, "all frozen waiters but the first were skipped", func() bool {
				s, keys := newSite(t, ""), protocol.KeysOf("app:key")
				holder, frozen, live := s.start(t, commits[1], "obey"), s.start(t, commits[0], "obey"), s.start(t, commits[1], "obey")
				holder.tell(t, "lock key")
				token := holder.tokenAfter(t, 0)
				frozen.tell(t, fmt.Sprint("queue key 1s ", waiters))
				s.awaitWaiters(t, "key", waiters)
				places := s.admin.ZRangeWithScores(t.Context(), keys.Queue, 0, -1).Val()
				live.tell(t, "lock key")
				s.awaitWaiters(t, "key", waiters+1)

				frozen.freeze(t)
				holder.unlock(t)
				token = live.tokenAfter(t, token)
				skipped := s.admin.ZCard(t.Context(), keys.Skipped).Val()

				frozen.thaw(t)
				s.awaitWaiters(t, "key", waiters)
				require.Equal(t, places, s.admin.ZRangeWithScores(t.Context(), keys.Queue, 0, -1).Val())
				live.unlock(t)
				for range waiters {
					token = frozen.tokenAfter(t, token)
				}
				for _, p := range []*process{holder, frozen, live} {
					require.Empty(t, p.finish(t))
				}
				return skipped == waiters-1
			})
		})
	}
}

// Its waiter keeps its place, and gets a whole lease.
func TestPreviousReleaseAnswersChallenges(t *testing.T) {
	// prolong makes a challenge outlast the test, so that only the answer can end it. It returns the key's value.
	const prolong = `
		local value = redis.call('GET', KEYS[1]) or ''
		if string.find(value, ARGV[1], 1, true) then redis.call('PEXPIRE', KEYS[1], 120000) end
		return value`
	build(t, previous)
	despiteStalls(t, "the release was challenged", func() bool {
		s := newSite(t, "")
		require.NoError(t, s.admin.Set(t.Context(), "app:key", "gate", time.Hour).Err())
		first, second := s.start(t, previous, "obey"), s.start(t, current, "obey")
		for i, p := range []*process{first, second} {
			p.tell(t, "lock key")
			s.awaitWaiters(t, "key", int64(i+1))
		}

		first.freeze(t) // or it may be the one that finds the lease over, and take the key
		require.NoError(t, s.admin.PExpire(t.Context(), "app:key", time.Millisecond).Err())
		var value string
		require.Eventually(t, func() bool {
			value, _ = s.admin.Eval(t.Context(), prolong, []string{"app:key"}, ownvalue.ChallengePrefix).Text()
			return value != "" && value != "gate"
		}, patience, 10*time.Millisecond)
		if !ownvalue.IsChallenge(value) {
			return false
		}
		first.thaw(t)

		token := first.tokenAfter(t, 0)
		require.Greater(t, s.admin.PTTL(t.Context(), "app:key").Val(), 10*time.Minute-patience, "of a lease of 10 minutes")
		first.unlock(t)
		second.tokenAfter(t, token)
		second.unlock(t)
		first.finish(t)
		second.finish(t)
		return true
	})
}
