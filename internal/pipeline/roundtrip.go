package pipeline

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// How long a server is waited for follows from how long it takes to answer, as far
// as that is known, and not from the client's time-outs, which may be long, or none.

// A RoundTrip is the shortest time in which a server has answered of late: of all
// that an answer takes, what the way takes. The mean would tell of the load.
type RoundTrip struct {
	began    time.Time     // of the window
	shortest time.Duration // in the window; 0: not known
	before   time.Duration // in the window before it
	Recent   time.Duration // what answers take now, load included
}

const roundTripWindow = 10 * time.Second

// Observe takes in how long an answer took.
func (r *RoundTrip) Observe(took time.Duration, now time.Time) {
	took = max(took, 1) // fake time may stand still
	if now.Sub(r.began) >= roundTripWindow {
		r.began, r.before, r.shortest = now, r.shortest, took
	}
	r.shortest = min(r.shortest, took)
	r.Recent += (took - r.Recent) / 8
}

// Estimate returns how long a round trip takes, 0 if that is not known.
func (r *RoundTrip) Estimate() time.Duration {
	if r.before == 0 {
		return r.shortest
	}
	return min(r.shortest, r.before)
}

// Takes returns how long an answer takes now, load included.
func (r *RoundTrip) Takes() time.Duration { return max(r.Estimate(), r.Recent) }

// apart is how long a request waits, about, for a batch to come back, where as many are
// under way as may be.
const apart = 125 * time.Microsecond

// jitter is how many times as long as the shortest an answer may take without anybody being busy.
const jitter = 1.25

// atOnce returns how many batches may be under way at a time. Whoever finds the way taken waits for
// one of them to come back: with two that is half of a round trip, which is little on
// loopback, and much between machines. So there may be one for each bit of the round trip.
//
// Where answers take longer than the way does, somebody is busy, whom many small batches would keep
// busier yet. Then there are fewer, and they grow. So the way is the shortest of late: a
// mean would take load for distance, and call for more of what is the trouble.
func (s *Server[R]) atOnce() int {
	way := s.way.Estimate()
	n := float64(min(int(way/apart), s.mostAtOnce))
	idle := min(1, jitter*float64(way)/float64(max(s.way.Takes(), 1)))
	return max(minAtOnce, int(math.Round(n*idle*idle)))
}

// atOnceBy returns how many batches may be under way at most for a client with so many
// connections: no more than half of them, as the application needs some too.
func atOnceBy(connections int) int {
	return min(max(minAtOnce, connections/2), maxAtOnce)
}

// HasAnswered reports whether the server ever has.
func (s *Server[R]) HasAnswered() bool { return s.way.Estimate() > 0 }

// Stretch returns a time limit that was made for a short way, for the way there is.
func (r *RoundTrip) Stretch(limit time.Duration) time.Duration {
	return min(max(limit, 4*r.Estimate()), max(limit, maxPatient))
}

const (
	// StallAfter is when a batch no longer counts, unless the way is long: its
	// connection may be dead, and what comes after it is sent over another one.
	StallAfter = 250 * time.Millisecond

	// FirstStall is the same while nobody knows how long the way is.
	FirstStall = time.Second

	// connectAfter is when a batch no longer counts that still waits for a connection. A
	// new one takes five round trips.
	connectAfter = time.Second

	// firstConnect is the same while nobody knows how long the way is.
	firstConnect = 5 * time.Second

	// maxPatient bounds how long these become where the way is long.
	maxPatient = 5 * time.Second

	// MaxAnswerTime bounds how long a connection is given to answer, where the client
	// would wait for longer or for ever: it keeps a place, and an application's
	// connection.
	MaxAnswerTime = 5 * time.Second
)

// dueBy returns when a batch should have been answered, counted from when it was
// written, as making a connection takes several round trips. Redis may take its time
// over many requests.
func (s *Server[R]) dueBy(b *Batch[R]) time.Time {
	known := s.way.Estimate() > 0
	written := time.Duration(b.first.written.Load())
	switch {
	case written == 0 && known:
		return b.Began.Add(max(connectAfter, 2*s.way.Stretch(StallAfter)))
	case written == 0:
		return b.Began.Add(firstConnect)
	case known:
		written += s.way.Stretch(StallAfter)
	default:
		written += min(max(FirstStall, 4*written), maxPatient) // a connection was made meanwhile
	}
	return b.Began.Add(written + time.Duration(len(b.Requests))*100*time.Microsecond)
}

// noted is the first command of a batch: the client asks for its arguments as it
// writes them, so they tell when a connection was had.
type noted struct {
	*redis.Cmd
	began   time.Time
	written atomic.Int64 // how long after that, in ns; 0: not yet
}

func (c *noted) Args() []any {
	c.written.Store(max(1, int64(time.Since(c.began))))
	return c.Cmd.Args()
}

// NoRetry is that of Command.
func (*noted) NoRetry() bool { return true }

// Patient returns the client with read and write time-outs of MaxAnswerTime where its
// own are longer, or none. Where Redis may take the time wait before it answers, that
// is added, as far as the client's ReadTimeout allows. It shares connections and hooks with the client. Of other
// implementations than go-redis's the time-outs cannot be changed, nor are they
// known; the sender gives up on them, and forgets them as they come back.
func Patient(client redis.UniversalClient, most, wait time.Duration) redis.UniversalClient {
	c, ok := client.(*redis.Client)
	if !ok {
		return client
	}
	o, limit := c.Options(), most
	for _, t := range []time.Duration{o.ReadTimeout, o.WriteTimeout} {
		if t > 0 {
			limit = min(limit, t)
		}
	}
	if o.ReadTimeout > 0 && o.ReadTimeout <= most && o.WriteTimeout > 0 && o.WriteTimeout <= most {
		return client
	}
	if wait > 0 && o.ReadTimeout > 0 {
		limit = max(limit, min(wait+most, o.ReadTimeout))
	} else if wait > 0 {
		limit = wait + most
	}
	return c.WithTimeout(limit)
}

var _ redis.Cmder = new(noted)

// A Command is a redis.Cmd that the client sends once: attempts after a failure
// are the User's, who has to know that there was one.
type Command struct{ *redis.Cmd }

// NoRetry tells the client so.
func (Command) NoRetry() bool { return true }

// NewCommand returns a command that was not sent yet.
func NewCommand(args ...any) Command {
	return Command{redis.NewCmd(context.Background(), args...)}
}
