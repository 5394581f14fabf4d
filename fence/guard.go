package fence

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// Guard checks fencing tokens for a service that keeps its state in memory. It remembers the highest token for each
// resource and lets one caller at a time write. It knows only the tokens that this process has seen. The zero value is
// ready to use.
type Guard struct {
	// Forget limits memory use: a resource is forgotten once it has been unused for at least this long, for example a
	// day. A holder that was paused for longer is then accepted again. A resource costs about 200 bytes plus its name.
	// The default, 0, forgets nothing. Set Forget before the first use.
	Forget time.Duration

	mu        sync.Mutex
	resources map[string]*record
	sweepAt   int // the number of resources that triggers the next sweep
}

// A record is a Guard's state for one resource.
type record struct {
	// turn holds a value while a caller writes. Only that caller may access highest.
	turn    chan struct{}
	highest int64

	// Guarded by Guard.mu.
	callers int // callers that are writing or waiting to write
	left    time.Time
}

// Do runs write and returns its result, or fails with [ErrStale] if a higher token has been seen for the resource. The
// same token passes any number of times. Calls for one resource run one at a time: Do waits for its turn, and fails
// with the cause of ctx if ctx ends first.
func (g *Guard) Do(ctx context.Context, resource string, token int64, write func() error) error {
	if err := usable(ctx, resource, token); err != nil {
		return err
	}
	r := g.enter(resource)
	defer g.leave(r)
	select {
	case r.turn <- struct{}{}:
	case <-ctx.Done():
		return errs.Cause(ctx)
	}
	defer func() { <-r.turn }()
	if err := compare(resource, token, r.highest); err != nil {
		return err
	}
	r.highest = token
	return write()
}

func (g *Guard) enter(name string) *record {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.resources[name]
	if r == nil {
		g.sweep()
		r = &record{turn: make(chan struct{}, 1)}
		if g.resources == nil {
			g.resources = make(map[string]*record)
		}
		g.resources[strings.Clone(name)] = r // fiber and fasthttp reuse the memory of a request's strings
	}
	r.callers++
	return r
}

func (g *Guard) leave(r *record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.callers--
	r.left = time.Now()
}

// minSweep is how many resources a Guard keeps before it starts to sweep.
const minSweep = 1024

// sweep removes the resources that have been unused for Forget. It does so only when the number of resources has
// doubled since the last sweep, so the average cost of a call is constant.
func (g *Guard) sweep() {
	if g.Forget <= 0 || len(g.resources) < max(g.sweepAt, minSweep) {
		return
	}
	for name, r := range g.resources {
		if r.callers == 0 && time.Since(r.left) >= g.Forget {
			delete(g.resources, name)
		}
	}
	g.sweepAt = 2 * len(g.resources)
}
