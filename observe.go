package redislock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// An Event is something that happened to a lock. Each lock produces at most one [EventQueued], then either [EventAcquired]
// or [EventFailed]. EventAcquired is eventually followed by [EventReleased] or [EventLost], or by both in that order if only
// the release discovers the loss. Durations are measured on this process's monotonic clock.
//
// Fields may be added, so use keyed struct literals.
type Event struct {
	Kind  EventKind
	Key   string // the key in Redis, prefix included
	Class string // the key's class; empty without [WithClass]
	Mode  Mode

	// ID identifies the acquisition, like "owner" in the log. It does not reveal the owner value. For a lock that uses
	// [WithValue] it is the string "chosen". In a quorum it may change until the lock is acquired.
	ID string

	Wait   time.Duration // time from the call to its outcome; for [EventQueued], the time so far
	Queued bool          // whether the caller had to wait for its turn
	Hold   time.Duration // how long the lock has been held; 0 before the acquisition
	Left   time.Duration // time left on the lease, including any [WithLossMargin]; for [EventExtended], before the extension
	TTL    time.Duration // the TTL that the caller requested

	// Err is the reason for [EventFailed] and [EventLost], as an [*Error], and for an [EventExtended] that reports a
	// failure. Otherwise it is nil.
	Err error

	// HolderNote is the note (see [WithNote]) of the holder that the caller waited for, in [EventAcquired] and
	// [EventFailed]. No request is made just for the note: it arrives as a by-product once a caller has waited about
	// 20 ms, and then at most once a second. It is therefore nil for many waits. Do not modify it.
	HolderNote map[string]string

	// Expired reports, for [EventLost], whether the lease ran out. If not, the key was taken away: it was gone or had
	// another owner.
	Expired bool

	At time.Time // when it happened

	// Ctx is the context that the caller passed to [LockManager.Lock], which gives access to its trace, for example. It
	// may have ended. [Observer.Observe] must not retain it. Events arrive after the call has returned, so a manager with
	// an observer needs the request's own context, not a *gin.Context, fiber.Ctx or *fasthttp.RequestCtx, which the next
	// request reuses.
	Ctx context.Context
}

// EventKind says what happened in an [Event].
type EventKind uint8

const (
	// EventQueued means that the key is taken and the caller is waiting for its turn.
	EventQueued EventKind = iota + 1

	// EventAcquired means that the lock is held.
	EventAcquired

	// EventFailed means that the call ended without the lock, for the reason in [Event.Err]. That includes a turn that
	// [LockManager.Do] passes on.
	EventFailed

	// EventExtended means that [WithAutoRenew] or [Lock.Extend] extended the lease, or that the manager made up for a late
	// turn (see [LockManager.Lock]). If [Event.Err] is set, the extension failed, but the lock is still held until its lease
	// ends.
	EventExtended

	// EventReleased means that [Lock.Unlock] or [Lock.Release] was called while the lock was held.
	EventReleased

	// EventLost means that the lease ran out or the key was taken away. If only the release discovers the loss,
	// EventLost follows [EventReleased] and Hold is 0.
	EventLost
)

// String returns the name of the constant.
func (k EventKind) String() string {
	names := [...]string{"EventQueued", "EventAcquired", "EventFailed", "EventExtended", "EventReleased", "EventLost"}
	if i := int(k) - 1; i >= 0 && i < len(names) {
		return names[i]
	}
	return fmt.Sprintf("EventKind(%d)", uint8(k))
}

// An Observer receives the events of a manager's locks: see [WithObserver].
type Observer interface{ Observe(e Event) }

// ObserverFunc adapts a function to the [Observer] interface.
type ObserverFunc func(e Event)

// Observe calls f.
func (f ObserverFunc) Observe(e Event) { f(e) }

// An Attacher is an [Observer] that also reads [LockManager.Stats]. Each new manager that uses it as an
// observer calls [Attacher.Attach] before the constructor returns. The manager calls detach when it closes, after the
// last event; detach may be nil.
type Attacher interface {
	Observer
	Attach(m *LockManager) (detach func())
}

// WithObserver sends all events of the manager's locks to o, in the order in which they happened. The option may be
// given more than once; the observers are called in turn.
//
// [Observer.Observe] runs on a single goroutine of the manager, never on a caller's. It may therefore take its time, call
// the manager, or panic (the panic is logged). Up to 8,192 events, using up to 4 MB of memory, are buffered for a slow
// observer. Further events are dropped and counted in [Stats.EventsDropped]. [LockManager.Close] waits up to a second for
// all events to be delivered; it abandons an observer that takes longer, and reports that in its error. Events after
// Close are not delivered. Default: none.
func WithObserver(o Observer) Option {
	return func(opts *lock.Options) error {
		if o == nil {
			return invalid("observer is nil")
		}
		opts.Observers = append(opts.Observers, observer{o})
		return nil
	}
}

// observer passes events on to an Observer.
type observer struct{ of Observer }

func (o observer) Observe(e lock.Event) {
	o.of.Observe(Event{
		Kind: EventKind(e.Kind), Key: e.Key, Class: e.Class, Mode: Mode(e.Mode), ID: e.ID, Wait: e.Wait, Queued: e.Queued, Hold: e.Hold,
		Left: e.Left, TTL: e.TTL, Err: e.Err, HolderNote: e.HolderNote, Expired: e.Expired, At: e.At, Ctx: e.Ctx,
	})
}

func (o observer) Attach(m any) (detach func()) {
	if a, ok := o.of.(Attacher); ok {
		return a.Attach(m.(*LockManager))
	}
	return nil
}

// WithClass groups keys into classes for [Stats] and events, for example all orders under "order". class receives the key
// in Redis, prefix included. It runs on the goroutine that requests the lock, so it must be fast and safe for
// concurrent use. There can be up to 100 classes; keys of any further class are counted as "other". A class is
// shortened to 256 bytes. Default: no classes.
func WithClass(class func(key string) string) Option {
	return func(opts *lock.Options) error {
		if class == nil {
			return invalid("class function is nil")
		}
		opts.Class = class
		return nil
	}
}

// Stats holds statistics about a manager and its locks.
type Stats struct {
	Counts // totals for all keys

	// Classes holds the counts for each class. It is nil without [WithClass].
	Classes map[string]Counts

	// Requests is the number of unsent or unanswered requests to Redis, summed over all nodes. It stays high if Redis
	// cannot keep up.
	Requests int

	// NodesAway is the number of quorum nodes that are unreachable, are long overdue, or refused their last vote.
	// Without a quorum, it is the number of masters on which [WithRestartGuard] holds back new locks.
	NodesAway int

	// EventsDropped is the number of events dropped because the observers were too slow.
	EventsDropped uint64
}

// Counts holds statistics about locks. In a quorum they refer to the quorum as a whole, not to each node.
type Counts struct {
	// These fields describe the current state.

	Waiting    int           // calls that have neither succeeded nor failed yet
	Held       int           // locks that are held
	OldestWait time.Duration // the longest current wait, but for those of [LockManager.Lead] and [Elector]; 0 if there is none

	// These fields are totals since the manager was created.

	Acquired     uint64        // locks that were acquired
	Handovers    uint64        // acquired locks whose callers had to wait
	Queued       uint64        // calls that found the key taken, and had to wait for their turn
	WaitDuration time.Duration // total wait of the calls that acquired a lock
	Taken        uint64        // calls of [LockManager.TryLock] and [LockManager.TryDo] that found the key taken
	Failed       uint64        // other calls that ended without the lock, or passed their turn on
	Deadlocks    uint64        // failed calls that gave way in a deadlock

	Extended         uint64 // extensions of a lease
	ExtendedLate     uint64 // extensions made with less than a third of the lease left, not counting its loss margin
	ExtensionsFailed uint64 // extension requests that were abandoned

	Released  uint64 // locks that were released
	Expired   uint64 // locks that were lost because their lease ran out
	TakenAway uint64 // locks that were lost because the key was gone, or had another owner
	Broken    uint64 // the part of TakenAway caused by [LockManager.Break] or [WithSteal]
}

// Add returns the sum of c and o, for example to combine several managers. OldestWait is the longer of the two.
func (c Counts) Add(o Counts) Counts { return Counts(lock.Counts(c).Add(lock.Counts(o))) }

// Stats returns the manager's statistics, even after [LockManager.Close]. It returns at once and sends no request. It
// visits each key that this manager's callers are waiting for, and blocks the manager while it does.
func (m *LockManager) Stats() Stats {
	s := m.manager.Stats()
	stats := Stats{Counts: Counts(s.Counts), Requests: s.Requests, NodesAway: s.NodesAway, EventsDropped: s.EventsDropped}
	if s.Classes != nil {
		stats.Classes = make(map[string]Counts, len(s.Classes))
		for class, counts := range s.Classes {
			stats.Classes[class] = Counts(counts)
		}
	}
	return stats
}

// WithSlowWait logs a warning when a caller waits longer than d, which must be at least 1 ms. It needs [WithLogger].
// There is one warning per key, about this manager's earliest waiter. The next warning comes only after that caller has
// stopped waiting and d has passed again. A warning may be late by a tenth of d. A standby of [LockManager.Lead] or
// [Elector] causes none.
//
// The warning identifies the holder by name (see [WithOwner]) and by the id that the holder's own log shows as "owner".
// It also gives how long the lock has been held (see [Party.Since]), the time left on its lease, and the waiter's place
// in the queue (if among the first 100). This takes one request to Redis per warning. In a quorum no request is made,
// and warnings have no names or places. Default: no warnings.
func WithSlowWait(d time.Duration) Option {
	return func(o *lock.Options) error {
		if d < time.Millisecond {
			return invalid("slow wait is %v: want 1ms or more", d)
		}
		o.SlowWait = d
		return nil
	}
}

// WithProfile adds this manager's held locks to the runtime/pprof profile "redislock.held". Each lock appears with the
// stack of the first caller that learned of the acquisition, for example through [Lock.Wait], [LockManager.Acquire] or
// [LockManager.Do]. net/http/pprof serves the profile at /debug/pprof/redislock.held?debug=1. It costs about a
// microsecond per lock. Default: locks are not in the profile.
func WithProfile() Option {
	return func(o *lock.Options) error {
		o.Profile = true
		return nil
	}
}
