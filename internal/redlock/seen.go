package redlock

import "github.com/redislock/redislock/internal/lock"

// This file shows tests what users cannot see. Its methods take the mutex themselves.

// Remembered returns how many tenures the keeper can find by their names.
func (m *Keeper) Remembered() int {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return len(m.named)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already.
func (m *Keeper) Idle() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	n := len(m.named) + m.Pending()
	m.Lines(func(ln *lock.Line) { n += ln.Length })
	for _, s := range m.Servers {
		n += s.Backlog() + s.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// Hears returns from how many nodes the events of a key arrive.
func (m *Keeper) Hears(key string) int {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	ln := m.lines[key]
	if ln == nil || ln.contest == nil {
		return 0
	}
	return m.heard(ln.contest)
}
