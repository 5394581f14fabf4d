package lock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/ownvalue"
)

// Without observers, reporting allocates nothing.
func TestUpdatingStatisticsAllocatesNothing(t *testing.T) {
	m := newFakeBackend(t).Table
	l := startLock(m, "key", time.Minute)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	now := time.Now()
	require.Zero(t, testing.AllocsPerRun(1000, func() {
		l.reportWaiting()
		l.ReportQueued(now)
		l.reportHeld(now)
		l.reportExtension(1000, nil, now)
		l.reportReleased()
	}))
}

// Each lock has two events, but its id is computed and allocated only once.
func TestEventWithCachedIDAllocatesNothing(t *testing.T) {
	m := newFakeBackend(t).Table
	l := startLock(m, "key", time.Minute)
	delivered := 0
	m.Opts.Observers = []Observer{observerFunc(func(Event) { delivered++ })}
	secret, err := ownvalue.Draw(l.ctx)
	require.NoError(t, err)
	l.Value = secret.Value(m.ID, l.Seq)
	q := &eventQueue{table: m, observers: m.Opts.Observers, next: 1}
	m.eventQueue = q
	require.Zero(t, testing.AllocsPerRun(1000, func() {
		m.Mu.Lock()
		l.emit(EventAcquired, l.Began, nil)
		l.emit(EventReleased, l.Began, nil)
		m.Mu.Unlock()
		for delivered = 0; delivered < 2; {
			if !q.step() {
				q.take()
			}
		}
	}))
}
