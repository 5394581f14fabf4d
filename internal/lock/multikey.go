package lock

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// A multiKey is the extra state of a multi-key Lock: one part for each key. The parts are ordinary locks, but no caller
// sees them.
//
// A goroutine, acquireAll, requests all keys in one round trip: it extends the parts that it holds, and tries the
// others as TryLock does. If every request succeeds, all keys are held. Otherwise it releases the keys after the first
// one that failed, waits in line for the failed key, and requests all again. Very many keys are requested in chunks,
// one after another, so that the renewals of other locks do not wait long for the mutex or for Redis.
//
// With WithYield, it releases the keys before the failed one too, and tries them again at its turn: see yieldParts. It then
// holds a later key during those tries, but a try waits for no other caller.
//
// Invariants:
//   - A caller that waits for a key holds no key that sorts after it. The order is the same in all programs and must
//     never change: bytewise, by the whole name in Redis. So callers cannot wait for each other in a cycle: one of them
//     would have to wait for a key that sorts before one that it holds.
//   - The multi-key lock is held only if all keys were confirmed after the last wait. A key that was acquired earlier
//     may have been lost unnoticed by the time the last one is granted.
type multiKey struct {
	keys    []string                // with prefix, sorted, without duplicates
	classes map[string]string       // the class of each key: see WithClass
	scope   scope                   // the scope of the parts: this lock, within those of the caller's context
	session *session                // the session in which the keys are held
	ctx     context.Context         // ends when the acquisition is cancelled
	cancel  context.CancelCauseFunc // cancels ctx
	lost    chan struct{}           // signals that a key was lost during the wait for another

	// Guarded by the manager's mutex, and written by acquireAll alone.
	locks   []*Lock // the parts for the first keys: the held or yielded ones, then the requested ones
	yielded int     // how many of the first parts were released for the latest wait, and are yet to be tried again
	yields  int     // for how many waits parts were released

	nextExpiryCheck time.Time // no part expires before this time; guarded by the manager's mutex
	keysGone        uint64    // Table.keysGone when no part's key was gone; guarded likewise
	overtime        *overtime // nil unless the call has outlasted its WithWaitTimeout; guarded likewise
}

// A cancelReason is the cause of a multiKey's context if the library, not the caller, has cancelled it.
type cancelReason struct{ error }

// end makes acquireAll give up. Only the first reason is kept.
func (mk *multiKey) end(reason error) { mk.cancel(cancelReason{reason}) }

// partsSession returns the session in which the keys of a multi-key lock are held, or nil for any other lock.
func (l *Lock) partsSession() *session {
	if l.multiKey == nil {
		return nil
	}
	return l.multiKey.session
}

// whole returns the multi-key lock of which l is a part, or else l.
func (l *Lock) whole() *Lock {
	if l.part {
		return l.extra.scope.lock
	}
	return l
}

// lockOn returns l's lock on a key: l itself, one of its parts, or nil.
func (l *Lock) lockOn(key string) *Lock {
	if l.multiKey == nil {
		if l.Key == key {
			return l
		}
		return nil
	}
	if i, found := slices.BinarySearch(l.multiKey.keys, key); found && i < len(l.multiKey.locks) {
		return l.multiKey.locks[i]
	}
	return nil
}

// longestAwaited returns the part of an acquired multi-key lock that has waited longest, or l itself for any other lock.
func (l *Lock) longestAwaited() *Lock {
	if l.multiKey == nil {
		return l
	}
	return slices.MaxFunc(l.multiKey.locks, func(p, q *Lock) int { return cmp.Compare(p.waited, q.waited) })
}

// validUntil returns the earliest ValidUntil of the parts.
func (mk *multiKey) validUntil() time.Time {
	return slices.MinFunc(mk.locks, func(p, q *Lock) int { return p.ValidUntil.Compare(q.ValidUntil) }).ValidUntil
}

// lastIndex returns the index of the last part, whose key was waited for, or 0 if there is no part yet.
func (mk *multiKey) lastIndex() int { return max(len(mk.locks)-1, 0) }
