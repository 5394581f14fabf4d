package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// This file shows tests what users cannot see.

// NoiseLimit is the number of events that free nothing after which a key is no longer watched.
const NoiseLimit = noiseLimit

// Remembered returns how many leases the backend can find by their numbers or names. It is called without the mutex.
func (k *Backend) Remembered() int {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return len(k.tickets) + len(k.named) + len(k.amidLeftovers) + len(k.leftovers)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already. It is
// called without the mutex.
func (k *Backend) Idle() bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	n := len(k.tickets) + len(k.named) + len(k.amidLeftovers) + k.table.Pending()
	k.allLines(func(ln *line) { n += ln.Length + int(ln.acquiring) })
	for _, s := range k.Servers {
		n += s.Backlog() + s.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// Slots returns how many slots have a record. It is called without the mutex.
func (k *Backend) Slots() int {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return len(k.slots)
}

// ForgetContention drops the lines that are kept only because their keys were taken. It is called without the mutex.
func (k *Backend) ForgetContention() {
	k.Mu.Lock()
	defer k.Exit()
	k.allLines(func(ln *line) { k.dropIfIdle(ln, time.Now().Add(lock.LineMemory)) })
}

// HasHeard reports whether an event of the key that frees nothing has come, and no recheck of the key is under way. It is
// called without the mutex.
func (k *Backend) HasHeard(key string) bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	ln := k.slotOf(key).lines[key]
	return ln != nil && ln.waiting().noise > 0 && ln.acquiring == 0 && !ln.recheckAgain
}

// Watches reports whether the manager is subscribed to the events of a key. It is called without the mutex.
func (k *Backend) Watches(key string) bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	ln := k.slotOf(key).lines[key]
	return ln != nil && ln.watched && ln.slot.at != nil && ln.slot.at.events.IsSettled()
}

// Listens reports whether the manager believes that grants of the key reach it. It is called without the mutex.
func (k *Backend) Listens(key string) bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return k.slotOf(key).ready
}

// Surveys reports whether the manager is searching for the servers of its slots. It is called without the mutex.
func (k *Backend) Surveys() bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return k.topology.(*clusterTopology).refreshing
}

// LookAt rechecks the line of a key now. It is called without the mutex.
func (k *Backend) LookAt(key string) {
	k.Mu.Lock()
	defer k.Exit()
	k.recheck(k.slotOf(key).lines[key])
}
