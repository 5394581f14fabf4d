package once

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
)

// A waiter is a caller's place in its line. Only the caller's goroutine uses it.
type waiter struct {
	lines   *Lines
	name    string
	ttl     time.Duration
	timeout time.Duration // of WithWaitTimeout; 0: none

	line      *line
	began     time.Time // when it joined
	hasTurn   bool
	hasWaited bool

	looked          uint64        // the clock when it last began to call get
	heard           uint64        // the clock up to which failures do not concern it
	lookedAfterLoad bool          // it has called get in vain after another's load, so load does not store every result
	nextLook        time.Duration // how long it must have waited to call get after a caller has given up
}

func (w *waiter) join() {
	w.line, w.heard = w.lines.join(w.lines.table.KeyOf(w.name))
	w.began = time.Now()
	select {
	case <-w.line.turn:
		w.hasTurn = true
	default:
	}
}

func (w *waiter) leave() {
	w.passTurn()
	w.lines.leave(w.line)
}

// passTurn gives the turn to the next waiter, if this one has it.
func (w *waiter) passTurn() {
	if w.hasTurn {
		w.hasTurn = false
		w.line.turn <- struct{}{}
	}
}

// failTurn ends the caller's turn without a value, if it has the turn. The waiters get err if it concerns them, and otherwise try
// for themselves. An error that is due to the locks that the caller holds never concerns them.
func (w *waiter) failTurn(err error, concernsAll bool) {
	if !w.hasTurn {
		return
	}
	if !concernsAll || errors.Is(err, errs.ErrReentrant) || errors.Is(err, errs.ErrDeadlock) {
		err = nil
	}
	w.lines.announceFailure(w.line, err)
	w.passTurn()
}

// sharedError returns the error of another caller's turn that this caller has waited for, or nil.
func (w *waiter) sharedError(ctx context.Context, n news) error {
	if n.failed.at <= w.heard {
		return nil
	}
	w.heard = n.failed.at
	if errors.Is(n.err, errs.ErrClosed) && w.lines.table.ServesDuringShutdown(ctx) {
		return nil // the other caller was turned away, but this one is a holder
	}
	return n.err
}

// looksAfter reports whether the news make the caller call get. If each caller did so after every turn, the calls of get would
// grow with the square of the callers.
func (w *waiter) looksAfter(n news) bool {
	switch waited := time.Since(w.began); {
	case n.loaded.at > w.looked && !w.lookedAfterLoad:
		w.lookedAfterLoad = true
	case n.found.at > w.looked:
	case n.gaveUp.at > w.looked && waited >= w.nextLook: // another process may have stored the value
		w.nextLook = (waited + time.Millisecond) * 5 / 4
	default:
		return false
	}
	return true
}

// await waits until something has happened since n that concerns the caller. It returns true if the caller is to request the key.
func (w *waiter) await(ctx context.Context, n news) (requests bool, err error) {
	if w.hasWaited {
		if err := w.timeoutBehind(n.request); err != nil {
			return false, err
		}
	}
	var turn, released, loaded, gaveUp <-chan struct{}
	var alarm alarm
	switch ended := n.request.hasEnded(); {
	case w.hasTurn && ended:
		return true, nil
	case w.hasTurn, w.hasTimedOut() && !ended:
		released = n.request.ended
	}
	if !w.hasTurn {
		turn = w.line.turn
	}
	if !w.lookedAfterLoad {
		loaded = n.loaded.next
	}
	if n.gaveUp.at > w.looked {
		alarm.within(w.nextLook - time.Since(w.began))
	} else {
		gaveUp = n.gaveUp.next
	}
	if w.timeout > 0 { // past the timeout, the caller only waits to learn whether Redis answers
		left := w.timeLeft()
		alarm.within(max(left, -left/4, time.Millisecond))
	}
	if most, limited := w.lines.table.InMemoryWaitLimit(ctx, w.name); limited {
		left := most - w.timeBehind(n.request)
		if left <= 0 { // it may be waiting for itself, which only the key's queue can tell
			return true, nil
		}
		alarm.within(left)
	}
	w.hasWaited = true
	select {
	case <-turn:
		w.hasTurn = true
	case <-released:
		return false, w.timeoutBehind(n.request)
	case <-loaded:
	case <-gaveUp:
	case <-n.found.next:
	case <-n.failed.next:
	case <-alarm.rings():
	case <-ctx.Done():
		return false, w.failure(errs.FromContext(ctx, nil), w.obstacleOf(w.lines.newsOf(w.line).request))
	}
	return false, nil
}

// An alarm rings after the shortest of the times that it was given, if any.
type alarm struct {
	after time.Duration
	isSet bool
}

func (a *alarm) within(d time.Duration) {
	if !a.isSet || d < a.after {
		*a = alarm{d, true}
	}
}

func (a *alarm) rings() <-chan time.Time {
	if !a.isSet {
		return nil
	}
	return time.After(a.after)
}

// timeBehind returns how long the caller has waited for a request, which may be nil.
func (w *waiter) timeBehind(r *request) time.Duration {
	if r != nil && r.began.After(w.began) {
		return time.Since(r.began)
	}
	return time.Since(w.began)
}

// timeLeft returns how much of the timeout is left.
func (w *waiter) timeLeft() time.Duration { return w.timeout - time.Since(w.began) }

func (w *waiter) hasTimedOut() bool { return w.timeout > 0 && w.timeLeft() <= 0 }

// timeoutBehind returns the error of a caller whose timeout has passed behind another's request, or nil if it is to go on.
func (w *waiter) timeoutBehind(r *request) error {
	if !w.hasTimedOut() {
		return nil
	}
	obstacle := w.obstacleOf(r)
	if obstacle == nil {
		if -w.timeLeft() < min(w.ttl, lock.TryTimeout) { // only Redis's answer tells a taken key from an outage
			return nil
		}
		obstacle = errs.ErrNoAnswer
	}
	return w.failure(lock.WaitTimeoutError(w.timeout), obstacle)
}

// obstacleOf returns a HeldError or Redis's trouble, going by another caller's request. It returns nil if that has no answer yet.
func (w *waiter) obstacleOf(r *request) error {
	if r == nil || r.lock.Load() == nil {
		return nil
	}
	taken, trouble := r.lock.Load().Obstacle()
	if taken {
		return w.lines.heldError(w.line.key)
	}
	return trouble
}

// failure returns the error of a caller whose wait in memory has ended.
func (w *waiter) failure(reason, obstacle error) error {
	return w.lines.table.NewError(lock.CallOnce, w.line.key, errs.Causes(reason, obstacle))
}
