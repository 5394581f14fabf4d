package server

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/pipeline"
)

const (
	// reloadPause is the time between two reloads, as in go-redis.
	reloadPause = 200 * time.Millisecond

	// reloadPatience is how long a reload may take before another one tries its luck with the next random node.
	reloadPatience = time.Second

	// maxOverdueReloads is how many reloads in a row are given up. Then all nodes are slow or gone, and the client gets the
	// time to ask each, and to go back to its first addresses.
	maxOverdueReloads = 8
)

// A Reloader makes a cluster client reload its masters. ReloadState is not enough: it runs one reload at a time, which asks
// a random node, and by default dials a vanished one for 25 s.
//
// A Reloader is guarded by the manager's mutex.
type Reloader struct {
	base      *base.Base
	cluster   Cluster // nil unless the client is one
	asksNodes bool    // otherwise the client asks the Sentinels, or a function of the application
	wanted    bool    // a reload was requested since the latest began
	running   bool
	rtt       pipeline.RoundTrip // of the reloads, so that a busy cluster gets no more of them
}

// Init prepares the reloader for any client. It is called without the mutex.
func (r *Reloader) Init(b *base.Base, client redis.UniversalClient) {
	_, o := unwrappedOptions(client)
	r.base, r.asksNodes = b, o != nil && o.ClusterSlots == nil
	r.cluster, _ = client.(Cluster)
}

// Request has the client reload its masters in the background, if it is a cluster client.
func (r *Reloader) Request() {
	switch {
	case r.cluster == nil || r.base.Closed():
	case !r.asksNodes:
		r.base.Mu.Later(func() { r.cluster.ReloadState(context.Background()) }) // ReloadState is asynchronous
	case r.running:
		r.wanted = true
	default:
		r.running = true
		r.base.Running.Go(r.run)
	}
}

// run reloads until no request is left. Like the following methods, it is called without the mutex.
func (r *Reloader) run() {
	for again := true; again; {
		r.reload()
		select {
		case <-time.After(reloadPause):
		case <-r.base.Quit.Done():
		}
		r.base.Mu.Lock()
		again = r.wanted && !r.base.Closed()
		r.running, r.wanted = again, false
		r.base.Mu.Unlock()
	}
}

// reload returns once the client has finished a reload, or the manager is closed.
func (r *Reloader) reload() {
	for range maxOverdueReloads {
		if r.reloadInTime() || r.base.Quit.Err() != nil {
			return
		}
	}
	r.ask(r.base.Quit)
}

// reloadInTime starts a reload, and reports whether it ends within reloadPatience. If not, it is cancelled only where it would
// hold up the next: other clients would then fail a request at each healthy node, which their circuit breakers count.
func (r *Reloader) reloadInTime() bool {
	r.base.Mu.Lock()
	patience := r.rtt.ScaleTimeout(reloadPatience)
	r.base.Mu.Unlock()
	ctx, cancel := context.WithCancel(r.base.Quit)
	done := make(chan struct{})
	r.base.Running.Go(func() {
		defer close(done)
		defer cancel()
		r.ask(ctx)
	})
	select {
	case <-done:
		return true
	case <-time.After(patience):
	}
	if goredis.SharesReloads() {
		cancel()
		<-done // a dial is left at once, but a read takes up to the client's ReadTimeout
	}
	return false
}

// ask reloads by way of ForEachMaster, which begins with that.
func (r *Reloader) ask(ctx context.Context) {
	began := time.Now()
	_ = r.cluster.ForEachMaster(ctx, func(context.Context, *redis.Client) error { return nil })
	if ctx.Err() == nil {
		r.base.Mu.Lock()
		defer r.base.Mu.Unlock()
		r.rtt.Observe(time.Since(began), time.Now())
	}
}
