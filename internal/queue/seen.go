package queue

// This file shows tests what users cannot see. Its methods take the mutex themselves.

// NoiseLimit is after how many events that free nothing a key is no longer watched.
const NoiseLimit = noiseLimit

// Remembered returns how many tenures the keeper can find by their numbers or names.
func (m *Keeper) Remembered() int {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return len(m.tickets) + len(m.named)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already.
func (m *Keeper) Idle() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	n := len(m.tickets) + len(m.named) + m.Pending()
	m.allLines(func(ln *line) { n += ln.Length + int(ln.acquiring) })
	for _, s := range m.Servers {
		n += s.Backlog() + s.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// HasHeard tells whether an event of the key that frees nothing has come, and no
// look at the key is under way.
func (m *Keeper) HasHeard(key string) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	ln := m.slotOf(key).lines[key]
	return ln != nil && ln.moves().noise > 0 && ln.acquiring == 0 && !ln.lookAgain
}

// Watches tells whether the manager is subscribed to the events of a key.
func (m *Keeper) Watches(key string) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	ln := m.slotOf(key).lines[key]
	return ln != nil && ln.watched && ln.slot.at != nil && ln.slot.at.events.IsSettled()
}

// Listens tells whether the manager takes itself to hear of grants of the key.
func (m *Keeper) Listens(key string) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.slotOf(key).ready
}

// Surveys tells whether the manager looks for the servers that its slots are at.
func (m *Keeper) Surveys() bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return m.topology.(*clusterTopology).surveying
}

// LookAt has the line of a key looked after now.
func (m *Keeper) LookAt(key string) {
	m.Mu.Lock()
	defer m.Exit()
	m.look(m.slotOf(key).lines[key])
}
