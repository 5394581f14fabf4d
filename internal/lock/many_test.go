package lock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

// unlockHookFunc adapts a function to base.UnlockHook.
type unlockHookFunc func()

func (f unlockHookFunc) BeforeUnlock() { f() }

// If very many calls of Unlock time out together, they fail in chunks, and the mutex is released between the chunks.
func TestTimedOutUnlocksFailInChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeBackend(t)
		const ttl = time.Second // bounds Unlock; no other timer is due at that time
		for range maxChunk + 10 {
			l := startLock(p.Table, "key", ttl)
			p.runLocked(func() {
				l.Hold(1, time.Now().Add(time.Hour), time.Now())
				l.End()
				l.AwaitRelease(time.Now())
			})
		}
		left := 0
		p.Mu.DisableChecks()
		p.Mu.Lock()
		p.Mu.AddUnlockHook(unlockHookFunc(func() { left = p.answerTimeouts.count() })) // the next UnlockAndRun is the timer's
		p.Mu.Unlock()
		time.Sleep(ttl)
		p.runLocked(func() {
			require.Equal(t, 10, left, "after the first chunk")
			require.Zero(t, p.answerTimeouts.count())
		})
	})
}

// However many locks are held, the loss timer has to sort only a bounded number of them before it signals a loss.
func TestLossTimerSortsABoundedNumberOfLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeBackend(t)
		hold := func(ttl time.Duration) *Lock {
			l := startLock(p.Table, "key", ttl)
			p.runLocked(func() { l.Hold(1, time.Now().Add(ttl), time.Now()) })
			return l
		}
		short := hold(time.Second)
		for range 2 * maxChunk {
			hold(time.Hour)
		}
		p.runLocked(func() { require.Equal(t, maxChunk, p.heldLeases.recent.Length) })
		time.Sleep(time.Second)
		p.runLocked(func() {
			require.ErrorIs(t, short.Reason(), errs.ErrLost)
			require.Equal(t, 2*maxChunk, p.HeldCount())
		})
	})
}
