package queue

// This file shows tests what users cannot see. Its methods take the mutex themselves.

// NoiseLimit is after how many events that free nothing a key is no longer watched.
const NoiseLimit = noiseLimit

// Remembered returns how many tenures the keeper can find by their numbers or names.
func (k *Keeper) Remembered() int {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return len(k.tickets) + len(k.named)
}

// Idle reports whether nothing is kept for any lock, except for copies of requests that were answered already.
func (k *Keeper) Idle() bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	n := len(k.tickets) + len(k.named) + k.Pending()
	k.allLines(func(ln *line) { n += ln.Length + int(ln.acquiring) })
	for _, s := range k.Servers {
		n += s.Backlog() + s.Unanswered(func(*op) bool { return true })
	}
	return n == 0
}

// HasHeard tells whether an event of the key that frees nothing has come, and no
// look at the key is under way.
func (k *Keeper) HasHeard(key string) bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	ln := k.slotOf(key).lines[key]
	return ln != nil && ln.moves().noise > 0 && ln.acquiring == 0 && !ln.lookAgain
}

// Watches tells whether the manager is subscribed to the events of a key.
func (k *Keeper) Watches(key string) bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	ln := k.slotOf(key).lines[key]
	return ln != nil && ln.watched && ln.slot.at != nil && ln.slot.at.events.IsSettled()
}

// Listens tells whether the manager takes itself to hear of grants of the key.
func (k *Keeper) Listens(key string) bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return k.slotOf(key).ready
}

// Surveys tells whether the manager looks for the servers that its slots are at.
func (k *Keeper) Surveys() bool {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return k.topology.(*clusterTopology).surveying
}

// LookAt has the line of a key looked after now.
func (k *Keeper) LookAt(key string) {
	k.Mu.Lock()
	defer k.Exit()
	k.look(k.slotOf(key).lines[key])
}
