package certmagiclock

import "github.com/caddyserver/certmagic"

// Remembered returns for how many names a storage from Wrap keeps anything.
func Remembered(storage certmagic.Storage) int {
	s := storage.(*lockedStorage)
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.holds)
}
