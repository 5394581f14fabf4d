package gocronlock

// Remembered returns for how many jobs the Locker keeps anything.
func (l *Locker) Remembered() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.running)
}
