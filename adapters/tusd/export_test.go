package tusdlock

// Remembers reports whether the Locker keeps anything for an upload.
func (l *Locker) Remembers(id string) bool { return l.holdOf(id) != nil }
