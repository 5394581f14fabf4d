// Package guard tests WithRestartGuard outside a quorum.
package guard

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }

// maxTTL is the guard of the tests in fake time.
const maxTTL = 30 * time.Second

// A site is a Redis in fake time whose INFO replication is an imitation, with a guarded manager whose first wait is over.
type site struct {
	*harness.Bubble // of the guarded manager

	t         *testing.T
	unguarded *redislock.LockManager
	log       *harness.LogBuffer
	history   atomic.Int64 // the replication id
	onInfo    atomic.Pointer[string]
}

func onSite(t *testing.T, test func(t *testing.T, s *site), opts ...redislock.Option) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		s := &site{t: t, unguarded: b.Manager, log: new(harness.LogBuffer)}
		require.NoError(t, b.Client.Ping(ctx).Err()) // starts the server
		b.Server.Server().SetPreHook(s.answerInfo)
		b.Own = append(opts, redislock.WithRestartGuard(maxTTL), redislock.WithLogger(s.log.Logger()))
		s.Bubble = b.Another(t)
		time.Sleep(maxTTL + time.Second)
		defer time.AfterFunc(10*time.Minute, func() { _ = s.Manager.Close() }).Stop() // ends a wait that would last for ever
		test(t, s)
	})
}

// answerInfo imitates INFO replication. It fails once with the error in onInfo, if there is one.
func (s *site) answerInfo(c *server.Peer, command string, args ...string) bool {
	if command != "INFO" || len(args) != 1 || args[0] != "replication" {
		return false
	}
	if failure := s.onInfo.Swap(nil); failure != nil {
		c.WriteError(*failure)
	} else {
		c.WriteBulk(fmt.Sprintf("role:master\r\nmaster_replid:%x\r\n", s.history.Load()))
	}
	return true
}

// failOver imitates a failover to a replica that has all keys but the given ones. It returns the time.
func (s *site) failOver(lost ...string) time.Time {
	synctest.Wait()
	s.history.Add(1)
	for _, key := range lost {
		s.Server.Del(key)
	}
	return time.Now()
}

// flush removes all keys, and returns the time.
func (s *site) flush() time.Time {
	synctest.Wait()
	s.Server.FlushAll()
	return time.Now()
}

// requireHeldBack checks that the lock is granted just after a wait that began at the given time, with a full lease.
func (s *site) requireHeldBack(l *redislock.Lock, since time.Time, ttl time.Duration) {
	s.t.Helper()
	require.NoError(s.t, l.Wait().Err)
	s.requireWaitIsOver(since)
	require.Greater(s.t, time.Until(l.ValidUntil()), ttl*95/100, "the wait has used up the lease")
}

func (s *site) requireWaitIsOver(since time.Time) {
	s.t.Helper()
	require.WithinRange(s.t, time.Now(), since.Add(maxTTL), since.Add(maxTTL+2*time.Second))
}

// requireGuardError checks the error of a call that has not waited for the guard to end.
func requireGuardError(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorContains(t, err, "restart guard")
	require.NotErrorAs(t, err, new(*redislock.HeldError))
	require.Positive(t, timeLeft(t, err))
}

// timeLeft returns what an error says about the end of the pause.
func timeLeft(t *testing.T, err error) time.Duration {
	t.Helper()
	require.ErrorIs(t, err, redislock.ErrUnavailable)
	require.ErrorAs(t, err, new(interface{ RetryAfter() time.Duration }))
	pause, found := errors.AsType[*redislock.PauseError](err)
	require.True(t, found, err)
	return pause.RetryAfter()
}

// inBothModes runs a test with a queue and with polling.
func inBothModes(t *testing.T, test func(t *testing.T, s *site)) {
	t.Run("queue", func(t *testing.T) { onSite(t, test) })
	t.Run("polling", func(t *testing.T) { onSite(t, test, redislock.WithPolling(100*time.Millisecond)) })
}
