package pipeline

import (
	"math/rand/v2"
	"time"
)

const (
	// MaxBackoff bounds the pause between the attempts of a request.
	MaxBackoff = 500 * time.Millisecond

	// MinPause and MaxPause bound the pause before background work that has failed is tried again.
	MinPause = 100 * time.Millisecond
	MaxPause = 10 * time.Second
)

// Backoff returns how long to wait after the given number of failures.
func Backoff(failures int) time.Duration { return backoff(failures, rand.Float64()) }

// backoff returns between half and all of the exponential delay for the number of failures, as jitter goes from 0 to 1.
func backoff(failures int, jitter float64) time.Duration {
	half := min(10*time.Millisecond<<min(failures, 10), MaxBackoff) / 2
	return half + time.Duration(jitter*float64(half))
}

// NextPause returns how long background work waits after a failure, given the pause after the previous failure.
func NextPause(pause time.Duration) time.Duration { return min(max(2*pause, MinPause), MaxPause) }
