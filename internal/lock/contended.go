package lock

import (
	"slices"

	"github.com/redislock/redislock/internal/home"
)

// Contended returns a channel that is closed when somebody else waits for the key while this lock holds it: so that a
// holder who could go on for long lets others have their turn.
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

// How the holder gets to know: whoever waits has the managers of the holders told, once he has stood in line
// for a moment. So a line that moves costs nothing. Those who stood in line before are found by
// asking: as the lock is acquired, or as somebody wants to know.

// watchContention has a lock know when somebody waits for one of its keys. The caller holds the mutex, as for
// all here.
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

// MarkContended tells those who want to know it of a lock, or of one of several keys that it is
// part of.
func (part *Tenure) MarkContended() {
	book := part.book
	if part.state != Held {
		return
	}
	if part.extras().contended == nil {
		part.setExtras().contended = noLockEnded // for who asks later
	}
	for _, l := range slices.Clone(book.wanted[part.Key]) {
		if l.of(part.Key) != part.caller {
			continue
		}
		book.unwatch(l, []string{part.Key})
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
