package lock

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/base"
)

// Some calls wait for ever because they were given an outer context: for a key that their own caller holds, or in a cycle
// that deadlock detection cannot see. They look just like the calls of goroutines that work side by side, so they must
// not fail. This file logs them.

// suspiciousWait is how long a call waits, beside a lock that is held for as long, before it is logged.
const suspiciousWait = 10 * time.Second

// watchForHang logs a waiting lock for as long as it may hang.
func (l *Lock) watchForHang() {
	var timer *time.Timer
	timer = l.table.Mu.After(suspiciousWait-time.Since(l.Began), func() {
		if l.state == Waiting {
			l.logIfSuspicious()
			timer.Reset(base.AlertInterval)
		}
	})
	l.atEndOfWait(func() { timer.Stop() })
}

func (l *Lock) logIfSuspicious() {
	const advice = "Within Do, pass on the context that the function has received. " +
		"If the calls are meant to run side by side, give each goroutine its own Session"
	waited := time.Since(l.Began).Round(time.Millisecond)
	for held := range l.session.someLocks(l.Key) {
		if held.isLongHeld() && held.lockOn(l.Key) != nil {
			l.table.AlertLater(slog.LevelWarn, "", "a call waits for a lock of its own session, perhaps for ever. "+advice,
				"key", l.Key, "waited", waited)
			return
		}
	}
	if l.IsForLeader() {
		return // a standby is meant to wait
	}
	for held := range l.session.someLocks(l.Key) {
		if work := held.work(); held.isLongHeld() && work != nil && !l.isWithin(work) {
			l.table.AlertLater(slog.LevelWarn, "", "a call waits beside a lock of its session, perhaps in a deadlock that cannot be detected. "+advice,
				"key", l.Key, "held", held.anyKey(), "waited", waited)
			return
		}
	}
}

// isLongHeld reports whether a held lock has been held for suspiciousWait. Those of goroutines that take turns quickly
// never are.
func (l *Lock) isLongHeld() bool { return time.Since(l.HeldSince()) >= suspiciousWait }

// isWithin reports whether l's context descends from that of outer, in the same session.
func (l *Lock) isWithin(outer *Lock) bool {
	for each := range l.enclosing {
		if each == outer {
			return true
		}
	}
	return false
}

// anyKey returns the lock's key, or the first if it has several.
func (l *Lock) anyKey() string {
	if l.multiKey != nil {
		return l.multiKey.keys[0]
	}
	return l.Key
}
