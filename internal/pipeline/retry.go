package pipeline

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/redis/go-redis/v9"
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

// An Outcome is the result of one attempt in Retry.
type Outcome struct {
	Err       error
	StaleConn bool // the attempt failed only because of a stale connection: see StaleConnDetector
	Attempts  int  // attempts so far, this one included, except those on stale connections
}

// Backoff returns the usual pause before the next attempt, or 0 after a stale connection.
func (o Outcome) Backoff() time.Duration {
	if o.StaleConn {
		return 0
	}
	return Backoff(o.Attempts - 1)
}

// Retry is the retry loop of all calls outside the batches. It calls send with the number of earlier attempts, and then
// next, which decides whether to retry and after what pause. Attempts never overlap. Retry returns if ctx ends during a
// pause. client is the client that send uses; attempts on its stale connections are not counted. If client is nil, every
// attempt counts. The caller does not hold the mutex.
func Retry(ctx context.Context, client redis.UniversalClient, send func(attempts int) error, next func(Outcome) (pause time.Duration, again bool)) {
	var staleConns StaleConnDetector
	for o := (Outcome{}); ; {
		if client == nil {
			o.Err = send(o.Attempts)
		} else {
			o.StaleConn = staleConns.Try(client, func() error {
				o.Err = send(o.Attempts)
				return o.Err
			})
		}
		if !o.StaleConn {
			o.Attempts++
		}
		pause, again := next(o)
		if !again {
			return
		}
		if pause > 0 {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return
			}
		}
	}
}
