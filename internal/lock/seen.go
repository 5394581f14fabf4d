package lock

import (
	"fmt"
)

// What tests need to see of a manager.

// NoiseLimit is after how many events that free nothing a key is no longer watched.
const NoiseLimit = noiseLimit

// MissingFlags returns what has to be added to notify-keyspace-events.
func MissingFlags(have string) string { return missingFlags(have) }

// ID is what names the manager in queues and channels.
func (m *Manager) ID() string { return m.id }

// Idle tells whether the manager keeps nothing in memory for any lock.
func (m *Manager) Idle() bool { return m.kept() == "" }

// kept tells what the manager keeps in memory for locks, but for requests under way that were answered before, over
// another connection. It is empty if that is nothing.
func (m *Manager) kept() (kept string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	add := func(what string, n int) {
		if n != 0 {
			kept += fmt.Sprintf("%s: %d. ", what, n)
		}
	}
	m.allLines(func(ln *line) { add("waiters for "+ln.key, ln.length); add("requests for "+ln.key, int(ln.acquiring)) })
	for _, s := range m.shards {
		add("requests to be sent", s.Backlog())
		for _, b := range s.UnderWay() {
			for _, o := range b.Requests {
				if o.copies == nil || !o.copies.settled {
					add(fmt.Sprintf("requests of kind %d under way", o.kind), 1)
				}
			}
		}
	}
	add("locks by number", len(m.tickets))
	add("locks by name", len(m.named))
	add("renewals", len(m.renewals.due))
	add("bundles", m.bundles.length)
	return kept
}

// Remembered returns how many locks the manager can find by their names.
func (m *Manager) Remembered() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.tickets) + len(m.named)
}

// HasHeard tells whether an event of the key that frees nothing has come, and no
// look at the key is under way.
func (m *Manager) HasHeard(key string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	ln := m.slotOf(key).lines[key]
	return ln != nil && ln.moves().noise > 0 && ln.acquiring == 0 && !ln.lookAgain
}

// Watches tells whether the manager is subscribed to the events of a key.
func (m *Manager) Watches(key string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	ln := m.slotOf(key).lines[key]
	return ln != nil && ln.watched && ln.slot.at != nil && ln.slot.at.events.IsSettled()
}

// Hears returns from how many nodes of a quorum events of the key arrive.
func (m *Manager) Hears(key string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	ln := m.slotOf(key).lines[key]
	if ln == nil || ln.contest == nil {
		return 0
	}
	return quorumOf(m).heard(ln.contest)
}

// Listens tells whether the manager takes itself to hear of grants of the key.
func (m *Manager) Listens(key string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.slotOf(key).ready
}

// Surveys tells whether the manager looks for the servers that its slots are at.
func (m *Manager) Surveys() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.topology.(*clusterTopology).surveying
}

// LookAt has the line of a key looked after now.
func (m *Manager) LookAt(key string) {
	m.mu.Lock()
	defer m.exit()
	m.look(m.slotOf(key).lines[key])
}
