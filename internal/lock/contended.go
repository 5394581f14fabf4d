package lock

import (
	"slices"

	"github.com/redislock/redislock/internal/home"
)

// Contended returns a channel that is closed when somebody else waits for the key while this lock holds it. A holder
// that could go on for a long time can then give others their turn.
func (l *Lock) Contended() <-chan struct{} {
	if l.isNone() {
		return nil
	}
	book := l.book
	book.Mu.Lock()
	defer book.Exit()
	if l.extras().contended == nil {
		l.setExtras().contended = make(chan struct{})
		if !l.HasEnded() && !book.Closed {
			l.watchContention()
		}
	}
	return l.extras().contended
}

// A holder learns of waiters in two ways. A waiter notifies the holders' managers once it has stood in line for a
// moment, so a line that moves costs nothing. Earlier waiters are found by asking Redis, when the lock is acquired or
// when Contended is called.

// watchContention registers the lock to be told when somebody waits for one of its keys. The caller holds the mutex,
// here and in the rest of this file.
func (l *Lock) watchContention() {
	book := l.book
	keys := []string{l.Key}
	if l.bundle != nil {
		keys = l.bundle.keys
	}
	for _, key := range keys {
		book.wanted[key] = append(book.wanted[key], l)
	}
	w := &watcher{lock: l, end: func(error) { book.unwatch(l, keys) }}
	w.add()
	book.witness.ListenToOthers()
	for _, key := range keys {
		if part := l.of(key); part != nil && part.state == Held {
			book.witness.AskWhoWaits(&part.Tenure)
		}
	}
}

func (book *Book) unwatch(l *Lock, keys []string) {
	for _, key := range keys {
		book.wanted[key] = slices.DeleteFunc(book.wanted[key], func(other *Lock) bool { return other == l })
		if len(book.wanted[key]) == 0 {
			delete(book.wanted, key)
		}
	}
}

// MarkContended closes the Contended channel of the tenure's lock, or of the lock of several keys that it is part of.
func (t *Tenure) MarkContended() {
	book := t.book
	if t.state != Held || t.IsCohort() { // the members of a cohort are marked one by one
		return
	}
	if t.extras().contended == nil {
		t.setExtras().contended = noLockEnded // for later calls of Contended
	}
	for _, l := range slices.Clone(book.wanted[t.Key]) {
		if l.of(t.Key) != t.caller {
			continue
		}
		book.unwatch(l, []string{t.Key})
		if !home.IsClosed(l.extras().contended) {
			close(l.extras().contended)
		}
	}
}

// Watching returns the tenures on a key whose callers want to know when somebody waits for it.
func (book *Book) Watching(key string) (parts []*Tenure) {
	for _, l := range book.wanted[key] {
		if part := l.of(key); part != nil {
			parts = append(parts, &part.Tenure)
		}
	}
	return parts
}

// IsWatched reports whether any caller wants to know when somebody waits for the key.
func (book *Book) IsWatched(key string) bool { return book.wanted[key] != nil }
