package survey

import (
	"time"

	"github.com/redislock/redislock"
)

// stall is how long every hold and wait of a cycle must have lasted for it to count as a possible deadlock. Busy
// processes form short-lived cycles all the time, and managers resolve those between sessions within 3 s by default.
const stall = 5 * time.Second

// isStalled reports whether a lock has kept its holder for long enough to be part of a deadlock.
func isStalled(l *Lock) bool { return l.QueueLen > 0 && !l.Leader && l.For >= stall }

// findDeadlocks returns the keys of those locks that are on a cycle of waits which nobody outside it can end.
func (g *Graph) findDeadlocks(locks []*Lock) map[string]bool {
	wants := make(map[string][][]string) // by stuck key: the keys that each of its holders waits for
	for _, l := range locks {
		if !isStalled(l) {
			continue
		}
		wants[l.Key] = make([][]string, len(l.Holders))
		for i := range l.Holders {
			for _, w := range g.WaitsOf(l, &l.Holders[i]) {
				if l.At.Sub(w.Since) >= stall {
					wants[l.Key][i] = append(wants[l.Key][i], w.Key)
				}
			}
		}
	}
	for again := true; again; {
		again = false
		for key := range wants {
			if !isStuck(g.locks[key], wants) {
				delete(wants, key)
				again = true
			}
		}
	}
	deadlocked := make(map[string]bool)
	for key := range wants {
		reached := make(map[string]bool)
		reach(key, wants, reached)
		if reached[key] {
			deadlocked[key] = true
		}
	}
	return deadlocked
}

// isStuck reports whether a lock's line depends on keys in wants. A writer needs every reader to leave, so one blocked
// holder is enough; but any holder of permits may free some.
func isStuck(l *Lock, wants map[string][][]string) bool {
	blocked := 0
	for _, keys := range wants[l.Key] {
		for _, key := range keys {
			if wants[key] != nil {
				blocked++
				break
			}
		}
	}
	return blocked > 0 && (l.Mode != redislock.Permits || blocked == len(l.Holders))
}

// reach adds to reached all keys that the holders of a key wait for, directly or not.
func reach(from string, wants map[string][][]string, reached map[string]bool) {
	for _, keys := range wants[from] {
		for _, key := range keys {
			if !reached[key] {
				reached[key] = true
				reach(key, wants, reached)
			}
		}
	}
}
