package queue

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// This file exposes internal state to tests.

// NoiseLimit is the number of events that free nothing after which a key is no longer watched.
const NoiseLimit = noiseLimit

// Remembered returns the total size of the backend's indexes of leases. It is called without the mutex.
func (be *Backend) Remembered() int {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return len(be.tickets) + len(be.chosenValues) + len(be.triesWithLeftovers) + len(be.leftovers)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already. It is
// called without the mutex.
func (be *Backend) Idle() bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	n := len(be.tickets) + len(be.chosenValues) + len(be.triesWithLeftovers) + be.table.Pending()
	be.allLines(func(ln *line) { n += ln.Length + int(ln.acquiring) })
	for _, s := range be.Servers {
		n += s.Backlog() + s.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// Slots returns how many slots have a record. It is called without the mutex.
func (be *Backend) Slots() int {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return len(be.slots)
}

// ForgetContention drops the lines that are kept only because their keys were taken. It is called without the mutex.
func (be *Backend) ForgetContention() {
	be.Mu.Lock()
	defer be.Mu.UnlockAndRun()
	be.allLines(func(ln *line) { be.dropIfIdle(ln, time.Now().Add(lock.ContentionMemory)) })
}

// SawNoiseEvent reports whether the key had an event that frees nothing, and no recheck of it is in flight. It is called
// without the mutex.
func (be *Backend) SawNoiseEvent(key string) bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	ln := be.slotOf(key).lines[key]
	sawNoise := ln != nil && ln.ensureWait().noiseEvents > 0
	return sawNoise && ln.acquiring == 0 && !ln.recheckAgain
}

// Watches reports whether the manager is subscribed to the events of a key. It is called without the mutex.
func (be *Backend) Watches(key string) bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	ln := be.slotOf(key).lines[key]
	watched := ln != nil && ln.watched
	return watched && ln.slot.subscribedOn != nil && ln.slot.subscribedOn.events.IsSynced()
}

// Listens reports whether the manager believes that grants of the key reach it. It is called without the mutex.
func (be *Backend) Listens(key string) bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return be.slotOf(key).ready
}

// IsRefreshingTopology reports whether the manager is searching for the servers of its slots. It is called without the
// mutex.
func (be *Backend) IsRefreshingTopology() bool {
	be.Mu.Lock()
	defer be.Mu.Unlock()
	return be.topology.(*clusterTopology).timer.Armed()
}

// Recheck rechecks the queue of a key now. It is called without the mutex.
func (be *Backend) Recheck(key string) {
	be.Mu.Lock()
	defer be.Mu.UnlockAndRun()
	be.recheck(be.slotOf(key).lines[key])
}
