package harness

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// checkGoroutines has the end of the test see to it that none is left, once the
// last manager is closed.
func checkGoroutines(t *testing.T) {
	if !checked[t] {
		checked[t] = true
		t.Cleanup(func() { RequireNoGoroutines(t) })
	}
}

var checked = make(map[*testing.T]bool)

// RequireNoGoroutines allows for those that are on their last instruction.
func RequireNoGoroutines(t *testing.T) {
	t.Helper()
	for end := time.Now().Add(Patience); len(Goroutines()) > 0; runtime.Gosched() {
		if time.Now().After(end) {
			t.Fatal("goroutines are left after Close:\n" + strings.Join(Goroutines(), "\n\n"))
		}
	}
}

// Goroutines returns the stacks of the library's own goroutines.
func Goroutines() (own []string) {
	for _, stack := range strings.Split(Stacks(), "\n\n") {
		if IsOwn(stack) {
			own = append(own, stack)
		}
	}
	return own
}

// Stacks returns those of all goroutines.
func Stacks() string {
	for size := 1 << 20; ; size *= 2 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size {
			return string(buf[:n])
		}
	}
}

// IsOwn tells a goroutine of the library's from one of a test that calls it: by who
// began it, or else, if that was a timer, a context or a WaitGroup, by what it was begun
// with.
func IsOwn(stack string) bool {
	for _, line := range slices.Backward(strings.Split(stack, "\n")) {
		name := strings.TrimPrefix(line, "created by ")
		if rest, ours := strings.CutPrefix(name, "github.com/redislock/redislock"); ours {
			return strings.HasPrefix(rest, ".") || strings.HasPrefix(rest, "/internal/") &&
				!strings.HasPrefix(rest, "/internal/redis") // which only tests use
		}
		if strings.HasPrefix(name, "testing.") {
			return false
		}
	}
	return false
}
