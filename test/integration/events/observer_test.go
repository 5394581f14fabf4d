package events

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A eventRecorder is an observer that keeps what it is told.
type eventRecorder struct {
	mu     sync.Mutex
	events []redislock.Event
}

func (w *eventRecorder) Observe(e redislock.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events = append(w.events, e)
}

// of returns the events of a key, once all that can happen now has happened.
func (w *eventRecorder) of(key string) (events []redislock.Event) {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.events {
		if e.Key == key {
			events = append(events, e)
		}
	}
	return events
}

func kindsOf(events []redislock.Event) (kinds []redislock.EventKind) {
	for _, e := range events {
		kinds = append(kinds, e.Kind)
	}
	return kinds
}

// observed runs a test in a bubble whose manager has an observer.
func observed(t *testing.T, test func(t *testing.T, b *harness.Bubble, w *eventRecorder), opts ...redislock.Option) {
	w := new(eventRecorder)
	harness.InBubbleOf(t, &harness.Bubble{Own: append(opts, redislock.WithObserver(w))}, func(t *testing.T, b *harness.Bubble) { test(t, b, w) })
}

// Nobody looks at the second lock, or calls a method of it: its loss is told all the same.
func TestObserverSeesTheWholeLockLifecycle(t *testing.T) {
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		type trace struct{}
		first := harness.Acquire(t, b.Manager, "key", time.Minute)
		second := b.Manager.Lock(context.WithValue(ctx, trace{}, "of the second"), "key", 10*time.Second)
		time.Sleep(5 * time.Second)
		start := time.Now()
		require.NoError(t, first.Unlock())
		synctest.Wait()
		time.Sleep(time.Minute)

		events := w.of("key")
		require.Equal(t, []redislock.EventKind{
			redislock.EventAcquired, redislock.EventQueued, redislock.EventReleased, redislock.EventAcquired, redislock.EventLost,
		}, kindsOf(events))
		got, released, taken, lost := events[0], events[2], events[3], events[4]
		require.False(t, got.Queued)
		require.Equal(t, redislock.Exclusive, got.Mode)
		require.Equal(t, ownvalue.ID(first.Value()), got.ID)
		require.Equal(t, got.ID, released.ID)
		require.Equal(t, 5*time.Second, released.Hold)
		require.InDelta(t, 55*time.Second, released.Left, float64(time.Second))

		require.True(t, taken.Queued)
		require.Equal(t, 5*time.Second, taken.Wait)
		require.Zero(t, taken.Hold)
		require.Equal(t, 10*time.Second, taken.TTL)
		require.InDelta(t, 10*time.Second, taken.Left, float64(200*time.Millisecond))
		require.Equal(t, start, taken.At)
		require.Equal(t, "of the second", taken.Ctx.Value(trace{}))

		require.Equal(t, ownvalue.ID(second.Value()), lost.ID)
		require.ErrorIs(t, lost.Err, redislock.ErrLost)
		require.Equal(t, second.Err(), lost.Err)
		require.InDelta(t, 10*time.Second, lost.Hold, float64(200*time.Millisecond))
		require.Equal(t, 5*time.Second, lost.Wait)
	})
}

func TestObserverSeesWhyCallsFail(t *testing.T) {
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		holder := harness.Acquire(t, b.Manager, "key", time.Minute)
		_, taken := b.Manager.TryLock(ctx, "key", time.Minute)
		waiter := b.Manager.Lock(ctx, "key", time.Minute, redislock.WithWaitTimeout(time.Second))
		late := waiter.Wait().Err
		refused := b.Manager.Lock(ctx, "key", 0).Wait().Err
		events := w.of("key")[1:]
		require.Equal(t, []redislock.EventKind{
			redislock.EventFailed, redislock.EventQueued, redislock.EventFailed, redislock.EventFailed,
		}, kindsOf(events))
		require.Equal(t, taken, events[0].Err)
		require.Equal(t, late, events[2].Err)
		require.Equal(t, time.Second, events[2].Wait)
		require.Equal(t, refused, events[3].Err)
		require.ErrorIs(t, refused, redislock.ErrInvalidArgument)
		require.NoError(t, holder.Unlock())

		s := b.Manager.Stats()
		require.EqualValues(t, 1, s.Taken)
		require.EqualValues(t, 2, s.Failed)
		require.EqualValues(t, 1, s.Queued)
		require.Zero(t, s.Waiting)
		require.Zero(t, s.Held)
	})
}

// Each renewal tells how much of the lease was left: it warns of losses to come.
func TestObserverSeesRenewals(t *testing.T) {
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		l := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(1500 * time.Millisecond)
		events := w.of("key")
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventExtended}, kindsOf(events))
		require.NoError(t, events[1].Err)
		require.InDelta(t, 2*time.Second, events[1].Left, float64(100*time.Millisecond))

		b.Server.SetError("ERR broken")
		time.Sleep(10 * time.Second)
		b.Server.SetError("")
		events = w.of("key")
		require.Equal(t, redislock.EventLost, events[len(events)-1].Kind)
		require.ErrorIs(t, l.Err(), redislock.ErrLost)
		s := b.Manager.Stats()
		require.EqualValues(t, 1, s.Extended)
		require.EqualValues(t, 1, s.Expired)
		require.Zero(t, s.TakenAway)
	})
}

// A loss that only the release finds is told after it.
func TestObserverSeesLossesDetectedOnRelease(t *testing.T) {
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		time.Sleep(time.Second)
		b.Server.Del("key")
		require.ErrorIs(t, l.Unlock(), redislock.ErrLost)
		events := w.of("key")
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventReleased, redislock.EventLost}, kindsOf(events))
		require.Equal(t, time.Second, events[1].Hold)
		require.Zero(t, events[2].Hold)
		require.ErrorIs(t, events[2].Err, redislock.ErrLost)
		s := b.Manager.Stats()
		require.EqualValues(t, 1, s.TakenAway)
		require.Zero(t, s.Held)
	})
}

// One observer panics, another ends its goroutine, as require does when it fails: the third
// is told of everything, and so are these two.
func TestFailingObserverIsIsolated(t *testing.T) {
	var log harness.LogBuffer
	var panics, ends int
	own := []redislock.Option{
		redislock.WithLogger(log.Logger()),
		redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) { panics++; panic("of the observer") })),
		redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) { ends++; runtime.Goexit() })),
	}
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		for range 5 {
			require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		}
		require.Len(t, w.of("key"), 10)
		require.NoError(t, b.Manager.Close())
		require.Equal(t, 10, panics)
		require.Equal(t, 10, ends)
		require.Equal(t, 1, strings.Count(log.String(), "of the observer"))
	}, own...)
}

// An observer that blocks holds nobody up: what there is no room for is counted, and Close
// leaves it behind.
func TestBlockedObserverDelaysNoCaller(t *testing.T) {
	harness.SkipIfShort(t)
	const room = 8192
	free, told := make(chan struct{}), 0
	own := redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) { told++; <-free }))
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{own}}, func(t *testing.T, b *harness.Bubble) {
		free = make(chan struct{}) // of the bubble
		for range 2 {
			require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		}
		synctest.Wait()
		free <- struct{}{}
		synctest.Wait() // the second event is with the observer, and two wait
		over, cancel := context.WithCancel(ctx)
		cancel()
		for range room + 9 {
			require.ErrorIs(t, b.Manager.Lock(over, "key", time.Minute).Wait().Err, context.Canceled)
		}
		require.EqualValues(t, 11, b.Manager.Stats().EventsDropped)

		start := time.Now()
		require.ErrorContains(t, b.Manager.Close(), "an observer is blocked and was abandoned")
		require.Equal(t, time.Second, time.Since(start))
		close(free)
		synctest.Wait()
		require.Equal(t, 2, told, "nothing is told after Close")
	})
}

// Who closes the manager has had all events.
func TestCloseFlushesObserverEvents(t *testing.T) {
	harness.SkipIfShort(t)
	told := 0
	own := redislock.WithObserver(redislock.ObserverFunc(func(redislock.Event) { told++; time.Sleep(time.Millisecond) }))
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{own}}, func(t *testing.T, b *harness.Bubble) {
		for range 100 {
			require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		}
		waiter := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, b.Manager.Close())
		require.Equal(t, 201, told)
		require.NoError(t, waiter.Unlock())
	})
}

// An observer may call the manager whose lock it is told of.
func TestObserverMayCallTheManager(t *testing.T) {
	var b *harness.Bubble
	served := make(chan error, 10)
	own := redislock.WithObserver(redislock.ObserverFunc(func(e redislock.Event) {
		if e.Kind == redislock.EventAcquired && e.Key == "key" {
			l, err := b.Manager.Acquire(ctx, "another", time.Minute)
			b.Manager.Stats()
			if err == nil {
				err = l.Unlock()
			}
			served <- err
		}
	}))
	b = &harness.Bubble{Own: []redislock.Option{own}}
	harness.InBubbleOf(t, b, func(t *testing.T, b *harness.Bubble) {
		served = make(chan error, 10)
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, <-served)
		require.NoError(t, l.Unlock())
	})
}

// attached is an observer that wants to know its manager.
type attached struct {
	eventRecorder
	manager  *redislock.LockManager
	detached int // how many events there had been
}

func (a *attached) Attach(m *redislock.LockManager) (detach func()) {
	a.manager = m
	return func() { a.detached = len(a.events) }
}

func TestAttacherIsGivenTheManagerUntilItIsClosed(t *testing.T) {
	a := new(attached)
	harness.InBubbleOf(t, &harness.Bubble{Own: []redislock.Option{redislock.WithObserver(a)}}, func(t *testing.T, b *harness.Bubble) {
		require.Same(t, b.Manager, a.manager)
		require.NoError(t, harness.Acquire(t, b.Manager, "key", time.Minute).Unlock())
		require.Zero(t, a.detached)
		require.NoError(t, b.Manager.Close())
		require.Equal(t, 2, a.detached, "it is the last")
	})
}

func TestObserverOfAQuorum(t *testing.T) {
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		w := new(eventRecorder)
		p, other := q.Process(redislock.WithObserver(w)), q.Process()
		first := harness.Acquire(t, other.LockManager, "key", time.Minute)
		second := p.Lock(ctx, "key", time.Minute)
		third := p.Lock(ctx, "key", time.Minute)
		time.Sleep(time.Second)
		require.NoError(t, first.Unlock())
		require.NoError(t, second.Wait().Err)
		for _, server := range q.Servers {
			server.Del("key")
		}
		require.ErrorIs(t, second.Unlock(), redislock.ErrLost)
		require.NoError(t, third.Wait().Err)
		require.NoError(t, third.Unlock())
		of := func(l *redislock.Lock) (kinds []redislock.EventKind) {
			for _, e := range w.of("key") {
				if e.ID == ownvalue.ID(l.Value()) {
					kinds = append(kinds, e.Kind)
				}
			}
			return kinds
		}
		require.Equal(t, []redislock.EventKind{
			redislock.EventQueued, redislock.EventAcquired, redislock.EventReleased, redislock.EventLost,
		}, of(second))
		require.Equal(t, []redislock.EventKind{redislock.EventQueued, redislock.EventAcquired, redislock.EventReleased}, of(third))

		p.Ways[2].GoAway()
		require.NoError(t, p.Lock(ctx, "another", time.Second).Wait().Err)
		time.Sleep(time.Second) // the majority has answered first, and the client may still be dialing the third node
		require.Equal(t, 1, p.Stats().NodesAway)
	})
}

func TestEventKindsHaveNames(t *testing.T) {
	require.Equal(t, "EventQueued", redislock.EventQueued.String())
	require.Equal(t, "EventLost", redislock.EventLost.String())
	require.Equal(t, "EventKind(0)", fmt.Sprint(redislock.EventKind(0)))
	require.Equal(t, "EventKind(99)", fmt.Sprint(redislock.EventKind(99)))
}

// The event of a caller that waited carries the note of the lock it waited for, and never that of another lock.
func TestObserverSeesWhichHolderWasWaitedFor(t *testing.T) {
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		note := map[string]string{"job": "42"}
		holder := harness.Acquire(t, b.Another(t).Manager, "key", time.Minute, redislock.WithNote(note))
		first := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, holder.Unlock())
		require.NoError(t, first.Wait().Err)
		second := b.Manager.Lock(ctx, "key", time.Minute)
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, first.Unlock())
		require.NoError(t, second.Wait().Err)
		require.NoError(t, second.Unlock())

		var notes []map[string]string
		for _, e := range w.of("key") {
			if e.Kind == redislock.EventAcquired {
				notes = append(notes, e.HolderNote)
			}
		}
		require.Equal(t, []map[string]string{nil, note, nil}, notes)
	})
}

// The readers are told of the expiry, and the release of their shared lease then finds the key gone.
func TestExpiredReadersAreReportedLostOnce(t *testing.T) {
	observed(t, func(t *testing.T, b *harness.Bubble, w *eventRecorder) {
		const n = 3
		readers, writer := harness.ReaderGroup(t, b, n, 10*time.Second)
		require.NoError(t, writer.Unlock())
		require.NoError(t, readers[n-1].Wait().Err)
		time.Sleep(time.Second)
		b.Server.Del("key")
		b.Server.Del(protocol.KeysOf("key").Sharers)
		time.Sleep(time.Minute)
		losses := slices.DeleteFunc(w.of("key"), func(e redislock.Event) bool { return e.Kind != redislock.EventLost })
		require.Len(t, losses, n)
		s := b.Manager.Stats()
		require.EqualValues(t, n, s.Expired+s.TakenAway)
	})
}
