package harness

import (
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Parallel is t.Parallel for a test in real time. It labels the test's goroutines, so that the checks for leaks can tell
// them from those of other tests. A goroutine that a timer starts has no label: Main looks for those at the end.
//
// Tests in fake time stay sequential. They never wait, and go-redis would carry pooled timers from bubble to bubble.
func Parallel(t *testing.T) {
	t.Parallel()
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("test", t.Name())))
	if own := string(debug.Stack()); labelsOf(own) == "" {
		t.Fatalf("the check for leaks does not find the labels in a traceback of %s:\n%s", runtime.Version(), own)
	}
}

// checkGoroutines makes the test fail if it leaves a goroutine of the library after its last manager is closed.
func checkGoroutines(t *testing.T) {
	if _, seen := checked.LoadOrStore(t, true); !seen {
		t.Cleanup(func() { RequireNoGoroutines(t) })
	}
}

var checked sync.Map // of *testing.T

// RequireNoGoroutines waits until Goroutines returns none.
func RequireNoGoroutines(t *testing.T) {
	t.Helper()
	if left := leakedGoroutines(); left != "" {
		t.Fatal("goroutines are left after Close:\n" + left)
	}
}

// leakedGoroutines returns the stacks of the library's goroutines that do not end.
func leakedGoroutines() string {
	for end := time.Now().Add(Patience); ; runtime.Gosched() {
		if left := Goroutines(); len(left) == 0 || time.Now().After(end) {
			return strings.Join(left, "\n\n")
		}
	}
}

// Goroutines returns the stacks of the library's own goroutines: all of them, or in a parallel test those of that test.
func Goroutines() (own []string) {
	all := strings.Split(Stacks(), "\n\n")
	mine := labelsOf(all[0]) // the caller comes first
	for _, stack := range all {
		if IsOwn(stack) && (mine == "" || labelsOf(stack) == mine) {
			own = append(own, stack)
		}
	}
	return own
}

// labelsOf returns the labels in the first line of a goroutine's stack. They come last, in braces, after the state
// and the time that the goroutine has waited.
func labelsOf(stack string) string {
	header, _, _ := strings.Cut(stack, "\n")
	_, labels, _ := strings.Cut(header, "{")
	return labels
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
				!strings.HasPrefix(rest, "/internal/testsupport/")
		}
		if strings.HasPrefix(name, "testing.") {
			return false
		}
	}
	return false
}
