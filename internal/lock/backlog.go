package lock

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// This file keeps a crowded key useful. Once three turns in a row were wasted, Do passes on the turn of a caller that has
// spent most of its time in the queue, and has less left than recent runs took. One quick run ends that.

const (
	// wastedInRow is how many turns must be wasted first. Fewer also happen by chance where most work is quick.
	wastedInRow = 3

	// A run is quick if it takes less than need/quickRunDivisor. Such work finishes even in a late turn, and nothing tells its
	// callers from the others.
	quickRunDivisor = 4

	// Any other run that is shorter than need takes 1/needDecay of the difference off it. So a key that is refused to
	// callers who would have finished corrects itself.
	needDecay = 8
)

// A backlog is what a manager knows of a key whose turns come too late.
type backlog struct {
	wasted  int           // how many of the latest turns were wasted, up to wastedInRow
	need    time.Duration // the time that a caller must have left; 0: every function begins
	expires time.Time
}

// backlogs is guarded by the manager's mutex, apart from active.
type backlogs struct {
	active atomic.Bool // byKey may have entries
	byKey  map[string]*backlog
}

// of drops the expired backlogs, and returns that of a key, or nil.
func (bs *backlogs) of(key string, now time.Time) *backlog {
	maps.DeleteFunc(bs.byKey, func(_ string, b *backlog) bool { return now.After(b.expires) })
	bs.active.Store(len(bs.byKey) > 0)
	return bs.byKey[key]
}

// recordWasted records a wasted turn. Its work needs more time than it has had, so twice that is tried next.
func (bs *backlogs) recordWasted(key string, t turn) {
	b := bs.of(key, t.ended)
	if b == nil {
		if len(bs.byKey) >= maxStreaks {
			return
		}
		if bs.byKey == nil {
			bs.byKey = make(map[string]*backlog)
		}
		b = new(backlog)
		bs.byKey[key] = b
		bs.active.Store(true)
	}
	if b.wasted = min(b.wasted+1, wastedInRow); b.wasted == wastedInRow {
		b.need = max(b.need, 2*t.ran())
	}
	b.expires = t.streakEnd()
}

// recordFinished records a turn whose function was not cut short.
func (bs *backlogs) recordFinished(key string, t turn) {
	switch b, ran := bs.of(key, t.ended), t.ran(); {
	case b == nil:
	case b.need == 0, ran < b.need/quickRunDivisor:
		delete(bs.byKey, key)
	case ran < b.need:
		b.need -= (b.need - ran) / needDecay
	}
}

// passTurnIfLate reports whether a lock that has just been granted comes too late for its caller's function. If so, the call
// has failed: Run only releases the lock, and a call for several keys gives up.
func (l *Lock) passTurnIfLate(now time.Time) bool {
	table := l.table
	if !table.backlogs.active.Load() || !l.queued || l.call != CallDo && l.call != CallRDo && l.call != CallDoAll {
		return false
	}
	call := l.whole()
	left, t := l.deadline-table.offset(now), turn{waited: now.Sub(call.Began), began: now, ended: now, wasted: true}
	if left >= t.waited {
		return false
	}
	key := call.longestAwaited().Key
	b := table.backlogs.of(key, now)
	if b == nil || b.need == 0 || left >= b.need {
		return false
	}
	b.expires = t.streakEnd()
	table.reportTurn(key, t) // the key is no less crowded than before
	l.WaiveMinHold()
	late := fmt.Errorf("the key is crowded, and its turn came with only %v left", max(left, 0).Round(time.Millisecond))
	reason := errs.GiveUp(errs.Causes(errs.ErrNotAcquired, late, context.DeadlineExceeded), nil)
	if l.part {
		call.multiKey.end(reason)
	}
	l.reportPassed(table.NewError(l.call, l.Key, reason), now)
	return true
}

// passedTurn returns the error of a call whose turn was passed on, or nil. The caller does not hold the mutex.
func (l *Lock) passedTurn() error {
	if l.limits&turnPassed == 0 {
		return nil
	}
	return l.extra.passed // both were set before the caller got its result
}
