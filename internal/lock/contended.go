package lock

import (
	"slices"

	"github.com/redislock/redislock/internal/base"
)

// Contended returns a channel that is closed when another caller waits for the key while this lock holds it.
func (l *Lock) Contended() <-chan struct{} {
	if l.IsNone() {
		return nil
	}
	table := l.table
	table.Mu.Lock()
	defer table.Mu.UnlockAndRun()
	if l.readExtras().contended == nil {
		l.ensureExtras().contended = make(chan struct{})
		if !l.HasEnded() && !table.Closed() {
			l.watchContention()
		}
	}
	return l.readExtras().contended
}

// A holder learns of waiters in two ways. A waiter notifies the holders' managers after it has waited for a moment, so
// short waits send no message. Earlier waiters are found by querying Redis, when the lock is acquired or when
// Contended is called.

// watchContention registers the lock to be notified when somebody waits for one of its keys.
func (l *Lock) watchContention() {
	l.table.Mu.AssertHeld()
	table := l.table
	keys := []string{l.Key}
	if l.multiKey != nil {
		keys = l.multiKey.keys
	}
	for _, key := range keys {
		table.contentionWatchers[key] = append(table.contentionWatchers[key], l)
	}
	l.addEndHook(func(error) {
		for _, key := range keys {
			table.dropContentionWatchers(key, func(other *Lock) bool { return other == l })
		}
	})
	table.notifier.SubscribeToNotices()
	for _, key := range keys {
		if part := l.lockOn(key); part != nil && part.state == Held {
			table.notifier.QueryWaiters(&part.Lease)
		}
	}
}

func (table *Table) dropContentionWatchers(key string, drop func(*Lock) bool) {
	if remaining := slices.DeleteFunc(table.contentionWatchers[key], drop); len(remaining) > 0 {
		table.contentionWatchers[key] = remaining
	} else {
		delete(table.contentionWatchers, key)
	}
}

// MarkContended closes the Contended channel of the lease's lock, or of the multi-key lock that the lease is part of.
func (l *Lease) MarkContended() {
	if l.recordContention() {
		l.table.notifyContentionWatchers(l.Key, func(part *Lease) bool { return part == l })
	}
}

// MarkContendedBySeq closes the Contended channel of each lock on key whose lease in Redis has one of the sequence numbers.
// It makes a single pass over the watchers, of which there may be very many.
func (table *Table) MarkContendedBySeq(key string, numbers []uint64) {
	slices.Sort(numbers)
	table.notifyContentionWatchers(key, func(part *Lease) bool {
		_, named := slices.BinarySearch(numbers, part.InRedis().Seq)
		return named && part.recordContention()
	})
}

// recordContention records, for later calls of Contended, that somebody waits. It reports whether l is a holder's
// lease.
func (l *Lease) recordContention() bool {
	if l.state != Held || l.IsGroup() { // the members of a group are marked one by one
		return false
	}
	if l.readExtras().contended == nil {
		l.ensureExtras().contended = alreadyClosed
	}
	return true
}

// notifyContentionWatchers closes the Contended channel of each watching lock whose lease on the key satisfies chosen,
// and stops watching that lock.
func (table *Table) notifyContentionWatchers(key string, chosen func(part *Lease) bool) {
	table.dropContentionWatchers(key, func(l *Lock) bool {
		if part := l.lockOn(key); part == nil || !chosen(&part.Lease) {
			return false
		}
		if !base.IsClosed(l.readExtras().contended) {
			close(l.readExtras().contended)
		}
		return true
	})
}

// IsWatched reports whether any caller wants to know when somebody waits for the key.
func (table *Table) IsWatched(key string) bool { return table.contentionWatchers[key] != nil }
