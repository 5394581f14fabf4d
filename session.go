package redislock

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/shorten"
)

// Session returns a context for one flow of work that may hold several locks, such as serving a request. Locks acquired
// with this context, or with one derived from it, belong to the session. [LockManager.Do] and [Lock.Context] create a
// session if there is none.
//
// A call for a key that its own session holds would wait for itself, so it fails with [ErrReentrant] unless [WithReentry]
// is given. If sessions wait for each other in a cycle, one of them fails with [ErrDeadlock]: see [WithDeadlockTimeout].
//
// A session from this method is for one goroutine at a time; only calls of [Once] may run in parallel with each other.
// Goroutines may share the context that Do or [LockManager.Lead] has passed, if they take their locks with Do and its
// relatives. While they run, take no further lock with the context that Session returned. Such a lock belongs to the
// whole session, so a goroutine that wants its key would fail with ErrReentrant or re-enter it, instead of waiting.
// A goroutine that the function does not wait for needs its own session, or it may get or cause a false ErrDeadlock.
//
// Goroutines and parallel loads that call [LockManager.Acquire] or [LockManager.Lock] each need their own
// session: one may otherwise re-enter another's lock, or fail with ErrDeadlock. Session always creates a new one, which
// knows nothing about the locks of ctx. It returns at once.
//
// Within Do, pass on the context that the function has received. A call with an outer context looks like that of another
// goroutine, and may wait for ever. If it has a session, a warning is logged after 10 s.
func (m *LockManager) Session(ctx context.Context) context.Context { return m.manager.Session(ctx) }

// WithReentry lets a call acquire a key that its own session already holds, instead of failing with [ErrReentrant]. The
// call succeeds at once, with the same fencing token. The key is released when every [Lock] that holds it has been
// unlocked, in any order. Each Lock has its own [Lock.Done] channel. If the lease is lost, all of these locks are lost.
//
// If ttl is longer than the time left on the lease, the lease is first extended. It is never shortened, and TTLs do not
// add up. If the outer lock is still being renewed, that goes on unchanged. If it is not, give the inner call
// [WithAutoRenew] to renew the lease until the inner Lock is unlocked. A reader may reenter a key that its session holds
// exclusively; the reverse still fails with ErrReentrant.
//
// Goroutines that share the context of a lock all reenter it at once, and run side by side: the lock keeps out only
// others. Give them a mutex if they must take turns.
//
// A reentry ends a run of local handovers (see [WithoutLocalHandover]): the next waiter gets the lock through Redis, in
// the same order.
//
// Give the call the context of the lock that it is to reenter. With an outer context, the library may take that lock for
// another goroutine's, and the call then waits for it. If the session does not hold the key, the option has no effect.
//
// Permits, [LockManager.LockAll], [LockManager.Lead] and [LockManager.Resume] refuse the option. It cannot be combined with
// [WithValue], [WithMinHold], [WithNote], [WithLinger] or [WithLossMargin]. Default: reentry fails with ErrReentrant. The
// idea comes from Java's monitors.
func WithReentry() LockOption {
	return func(o *lock.LockOptions) error {
		o.Reenters = true
		return nil
	}
}

// WithDeadlockTimeout sets how long a call waits before the manager checks for a deadlock. A call is deadlocked if the
// holder of the key it wants is waiting, directly or indirectly, for a lock that the call's session holds. d must be at
// least 1 ms, or 0 to disable the check. Keep it below a third of your [WithWaitTimeout], or the calls in a cycle may
// time out before it is found. Default: 1 s.
//
// In such a cycle, the call that came last fails with [ErrDeadlock] within three times d, provided that six round trips
// for each session in the cycle take less than d. The others proceed as soon as its session releases its locks.
// [LockManager.Lead], which would only campaign again, counts as the call that came first.
//
// Cycles are detected across all processes, also through [Once]. A cycle goes undetected, and lasts until a lease runs
// out, if it has more than 100 sessions or passes through one of these:
//
//   - Permits, a key with more than 100 readers, or a lock that uses [WithValue].
//   - Another program, or a process that does not answer.
//   - Work that waits for several keys at once.
//   - Work that holds a lock of one manager, and waits for a lock of another.
//   - A call that was given an outer context, or a new session, instead of the context of the lock around it.
//   - A goroutine of a leader that waits for a key which another goroutine has taken with [LockManager.Acquire].
//
// A call that may hang because it was given an outer context is logged after 10 s, or after d if that is longer. With 0,
// it is not.
//
// Detection costs nothing until a session that holds a lock waits longer than d. It then searches after d, after twice
// d more, and so on. A search sends one message to each holder of the wanted key, and goes on to the keys that those
// holders wait for. It visits each waiting call once, and again only to confirm a cycle.
func WithDeadlockTimeout(d time.Duration) Option {
	return func(o *lock.Options) error {
		if d != 0 && d < time.Millisecond {
			return invalid("deadlock timeout is %v: want 1ms or more, or 0 for none", d)
		}
		o.Deadlock = d
		return nil
	}
}

// ErrDeadlock means that sessions are waiting for each other in a cycle, and this call was chosen to fail. The error
// wraps a [*DeadlockError] that describes the cycle. Work in the background needs its own [LockManager.Session], or the
// cycle may be a false one.
var ErrDeadlock error = errDeadlock

// A DeadlockError describes a cycle of sessions that wait for each other.
type DeadlockError struct {
	Cycle []Edge // each Holder belongs to the same session as the next Waiter
}

// An Edge is one wait: Waiter wants the key that Holder has.
type Edge struct {
	Key            string // in Redis, prefix included
	Holder, Waiter Party
}

// Error describes the cycle, using the names set by [WithOwner].
func (e *DeadlockError) Error() string {
	var waits []string
	for _, edge := range e.Cycle {
		waits = append(waits, fmt.Sprintf("%q waits for %q, which %q has",
			shorten.Text(edge.Waiter.name()), shorten.Text(edge.Key), shorten.Text(edge.Holder.name())))
	}
	return "deadlock: " + strings.Join(waits, "; ") + " (work in the background needs a context of another Session)"
}

// Is reports whether target is [ErrDeadlock].
func (e *DeadlockError) Is(target error) bool { return target == ErrDeadlock }

func newDeadlockError(cycle []notify.Edge) error {
	e := &DeadlockError{}
	for _, edge := range cycle {
		e.Cycle = append(e.Cycle, Edge{edge.Key, partyOf(edge.Holder), partyOf(edge.Waiter)})
	}
	return e
}
