package fiberlock

import "github.com/gofiber/fiber/v3/middleware/idempotency"

// Remembered returns for how many keys a Locker from New keeps anything.
func Remembered(of idempotency.Locker) int {
	l := of.(*locker)
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.holds)
}
