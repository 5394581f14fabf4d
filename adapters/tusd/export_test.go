package tusdlock

// Remembers reports whether the Locker keeps anything for an upload.
func (l *Locker) Remembers(id string) bool { return l.holdOf(id) != nil }

// Acquire is how a request gets its lock.
var Acquire = (*Locker).acquire
