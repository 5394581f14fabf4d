package harness

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// RequireTakesAtMost checks how long a call takes at most.
func RequireTakesAtMost(t *testing.T, most time.Duration, call func()) {
	t.Helper()
	began := time.Now()
	call()
	require.LessOrEqual(t, time.Since(began), most)
}

// Rounds is how often to do what chance decides: n times, or a quarter of that under go test -short.
func Rounds(n int) int {
	if testing.Short() {
		return (n + 3) / 4
	}
	return n
}

// Patience is how long is waited for what has to come. Only what hangs misses it, also
// on a machine that is busy, and stands still for a second now and then.
const Patience = 30 * time.Second

// Eventually waits until a condition holds that nothing announces.
func Eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(Patience); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			Hangs(t, "did not come to pass: "+what)
		}
	}
}

// Hangs fails the test, and shows where all goroutines are.
func Hangs(t *testing.T, what string) {
	t.Helper()
	t.Fatalf("%s\n%s", what, Stacks())
}

// Receive waits for something that has to come.
func Receive[T any](t *testing.T, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(Patience):
		Hangs(t, "nothing comes")
		panic("unreachable")
	}
}

// Finish waits for goroutines that have to end.
func Finish(t *testing.T, wg *sync.WaitGroup) {
	t.Helper()
	ended := make(chan struct{})
	go func() {
		wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(6 * Patience): // they may have much to do
		Hangs(t, "they do not end")
	}
}

func IsClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

func AwaitDone(t *testing.T, l *redislock.Lock) {
	t.Helper()
	Receive(t, l.Done())
}

// Settled returns a channel that is closed when the lock's outcome is known.
func Settled(l *redislock.Lock) <-chan struct{} {
	known := make(chan struct{})
	go func() {
		defer close(known)
		l.Wait()
	}()
	return known
}
