package inspect

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
)

// A Runner sends the calls for one server, one pipeline at a time. A cluster's Runner sends nothing itself: it routes
// each call to the Runner of the key's master, so that a hanging master delays no other. A Runner is guarded by the
// mutex.
// Unlike a pipeline.Server, it opens no second connection for a stalled pipeline, and keeps no goroutine while it is
// idle.
type Runner struct {
	inspector *Inspector
	client    redis.UniversalClient
	cluster   cluster                   // nil unless the Runner routes calls to masters
	masters   map[*redis.Client]*Runner // the Runners of the masters that had calls recently

	pending         []*Call
	running         bool
	lastReplyAt     time.Time    // when the server last answered, or the Runner began to run
	expiryScheduled bool         // a timer will call expire
	inFlight        atomic.Int32 // pipelines that have not returned; not guarded by the mutex
}

// A cluster is a client that knows which master has a key.
type cluster interface {
	MasterForKey(ctx context.Context, key string) (*redis.Client, error)
}

const (
	// maxBatch is the maximum number of calls in one pipeline.
	maxBatch = 200

	// unresponsiveTimeout is how long a call waits to be sent to a server that has not replied for that long.
	// queueTimeout is how long a call waits for a server that is only slow. Both keep the list of pending calls bounded.
	unresponsiveTimeout = 5 * time.Second
	queueTimeout        = time.Minute
)

// Send schedules a call to run once the caller releases the mutex with Exit. Done may be called before Send
// returns.
func (r *Runner) Send(c *Call) {
	b := r.inspector.base
	if r.inspector.isClosed() {
		c.complete(nil, errs.ErrClosed)
		return
	}
	c.queued = time.Now()
	r.pending = append(r.pending, c)
	if !r.running {
		r.running, r.lastReplyAt = true, c.queued
		b.Running.Add(1)
		b.Mu.Later(func() { go r.run() })
	} else if len(r.pending) > 1 {
		r.scheduleExpiry()
	}
}

// run sends the pending calls until none is left. Send starts it as a goroutine.
func (r *Runner) run() {
	b := r.inspector.base
	defer b.Running.Done()
	b.Mu.Lock()
	defer b.Exit()
	for len(r.pending) > 0 && !r.inspector.isClosed() {
		batch := r.take(min(len(r.pending), maxBatch))
		if r.cluster != nil {
			r.routeToMasters(batch)
		} else {
			r.send(batch)
		}
	}
	left := r.pending
	r.pending, r.running = nil, false
	for _, c := range left {
		c.complete(nil, errs.ErrClosed)
	}
}

// take removes the first n pending calls.
func (r *Runner) take(n int) []*Call {
	taken := slices.Clone(r.pending[:n])
	clear(r.pending[:n])
	r.pending = r.pending[n:]
	return taken
}

// send sends calls and delivers their replies. It releases the mutex while it waits.
func (r *Runner) send(batch []*Call) {
	b := r.inspector.base
	for _, c := range batch {
		c.sent = true
	}
	b.Exit()
	r.exchange(batch)
	b.Mu.Lock()
	if slices.ContainsFunc(batch, (*Call).hasReply) {
		r.lastReplyAt = time.Now()
	}
	for _, c := range batch {
		if c.Ctx != nil && pipeline.IsTransient(c.cmd.Err()) {
			r.sendLater(c)
		} else {
			c.complete(c.cmd.Val(), c.cmd.Err())
		}
	}
}

// sendLater resends a call after a backoff, without delaying other calls.
func (r *Runner) sendLater(c *Call) {
	r.inspector.base.Mu.After(pipeline.Backoff(c.refusals), func() {
		c.refusals++
		r.Send(c)
	})
}

// routeToMasters gives each call to the Runner of its master, or to a shared Runner if the master is unknown. It releases
// the mutex meanwhile, as the client may have to ask the cluster.
func (r *Runner) routeToMasters(batch []*Call) {
	b := r.inspector.base
	b.Exit()
	keys := make([]string, len(batch))
	for i, c := range batch {
		keys[i] = c.key()
	}
	masters, _ := pipeline.Call(b.Quit, pipeline.Policy{Timeout: replyTimeout}, func(ctx context.Context) ([]*redis.Client, error) {
		var masters []*redis.Client
		for _, key := range keys {
			master, err := r.cluster.MasterForKey(ctx, key)
			if err != nil {
				break
			}
			masters = append(masters, master)
		}
		return masters, nil
	})
	b.Mu.Lock()
	for master, other := range r.masters {
		if !other.running && other.inFlight.Load() == 0 {
			delete(r.masters, master)
		}
	}
	for i, c := range batch {
		var master *redis.Client
		if i < len(masters) {
			master = masters[i]
		}
		if r.masters[master] == nil {
			r.masters[master] = &Runner{inspector: r.inspector, client: r.client}
		}
		r.masters[master].Send(c)
	}
}

func (r *Runner) scheduleExpiry() {
	if !r.expiryScheduled {
		r.expiryScheduled = true
		r.inspector.base.Mu.After(time.Second, r.expire)
	}
}

// expire fails the calls that have waited too long to be sent.
func (r *Runner) expire() {
	r.expiryScheduled = false
	limit := queueTimeout
	if time.Since(r.lastReplyAt) >= unresponsiveTimeout {
		limit = unresponsiveTimeout
	}
	n := 0
	for n < len(r.pending) && time.Since(r.pending[n].queued) >= limit {
		n++
	}
	for _, c := range r.take(n) {
		c.complete(nil, errs.NoAnswerWithin(limit))
	}
	if len(r.pending) > 0 {
		r.scheduleExpiry()
	}
}
