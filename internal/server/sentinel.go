package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
)

// A failover client of go-redis (9.19 to 9.24.1) asks one Sentinel for the master, and turns to the others only if that
// fails before the dial's context has ended. With the default options a silent Sentinel outlasts every such context. So
// if the master's machine vanishes together with that Sentinel, the client never finds the new master.
//
// The client has no call to drop its Sentinel, but it does so when a lookup fails with anything but a context's error.
// A lookup whose context has ended with an error of our own fails like that at once. The client then asks all
// Sentinels. If packets are dropped, it goes on with the first answer. If the silent Sentinel still accepts connections,
// it first waits for up to two read timeouts, which only the client's options can shorten.

// dropsSafely says that this go-redis can drop a Sentinel while a lookup reads from it. 9.19 then blocks for ever.
var canDropSentinel = redis.Version() >= "9.22"

// sentinelTimeout is how long a Sentinel has to name the master, the pause between two questions, and the longest
// ReadTimeout that is not warned of.
const sentinelTimeout = time.Second

// A SentinelWatch makes a failover client leave a Sentinel that has gone silent. It does nothing for other clients. It
// is guarded by the manager's mutex.
type SentinelWatch struct {
	base     *base.Base
	lookUp   func(context.Context) error // makes the client ask its Sentinel; nil: it has none
	checking bool
	recheck  bool // Suspect was called while busy
}

// Init prepares the watch of a client, which may be wrapped, and warns if the client is slow to leave a Sentinel. It is
// called without the mutex.
func (w *SentinelWatch) Init(b *base.Base, client redis.UniversalClient) {
	w.base = b
	if follows, _ := UsesSentinel(client); !follows {
		return
	}
	o, cluster := unwrappedOptions(client)
	retries := o.MaxRetries
	w.lookUp = func(ctx context.Context) error { return dialMaster(ctx, o) }
	if cluster != nil {
		retries = cluster.MaxRedirects // NewFailoverClusterClient puts MaxRetries there
		w.lookUp = func(ctx context.Context) error { _, err := cluster.ClusterSlots(ctx); return err }
	}
	if o.ReadTimeout <= 0 || o.ReadTimeout > sentinelTimeout || retries > 0 && !canDropSentinel {
		b.Alert(slog.LevelWarn, "", "this Sentinel client may miss a failover if the master's machine hangs together with its Sentinel: "+
			"set ReadTimeout to 1s and MaxRetries to -1 in redis.FailoverOptions, and use go-redis 9.22 or newer")
	}
	if !canDropSentinel {
		w.lookUp = nil
	}
}

// dialMaster connects to the master that the Sentinel names. It returns nil if one was named, whether or not it is there.
func dialMaster(ctx context.Context, o *redis.Options) error {
	conn, err := o.Dialer(ctx, o.Network, o.Addr)
	if err == nil {
		_ = conn.Close()
	}
	if failure, ok := err.(*net.OpError); ok && failure.Op == "dial" { //nolint:errorlint // failures of Sentinels are wrapped
		return nil
	}
	return err
}

// Check is called when the master is silent or has failed. It checks the Sentinel in the background.
func (w *SentinelWatch) Check() {
	if w.lookUp == nil || w.base.Closed() {
		return
	}
	if w.recheck = w.checking; w.checking {
		return
	}
	w.checking = true
	go func() { // Close does not wait for it: the client's reads cannot be interrupted
		if w.isUnresponsive() {
			w.switchSentinel()
		}
		select {
		case <-time.After(sentinelTimeout):
		case <-w.base.Quit.Done():
		}
		w.base.Mu.Lock()
		defer w.base.Exit()
		if w.checking = false; w.recheck {
			w.Check()
		}
	}()
}

// isUnresponsive reports whether the Sentinel fails to answer in time.
func (w *SentinelWatch) isUnresponsive() bool {
	ctx, cancel := context.WithTimeout(w.base.Quit, sentinelTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- w.lookUp(ctx) }()
	select {
	case err := <-result:
		return errors.Is(err, context.DeadlineExceeded)
	case <-time.After(sentinelTimeout + sentinelTimeout/4): // a dial of the master has ended by now
		return true
	case <-w.base.Quit.Done():
		return false
	}
}

// switchSentinel makes the client drop its Sentinel, and choose the one that answers first.
func (w *SentinelWatch) switchSentinel() {
	w.base.Alert(slog.LevelWarn, "", "the client's Sentinel does not answer: turning to the others")
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.lookUp(dropSentinelContext{ended, time.Now().Add(sentinelTimeout / 4)})
	_ = w.lookUp(w.base.Quit) // without a Sentinel, the client would not hear of a failover
}

// dropping is an ended context that makes a lookup drop the client's Sentinel. It does that only for a moment: a lookup
// that takes longer has waited for the client to choose another.
type dropSentinelContext struct {
	context.Context
	until time.Time
}

var errSilentSentinel = errors.New("the Sentinel does not answer")

func (d dropSentinelContext) Err() error {
	if time.Now().Before(d.until) {
		return errSilentSentinel
	}
	return d.Context.Err()
}

// Value hides the embedded context from those derived from this one, which would take its error.
func (dropSentinelContext) Value(any) any { return nil }
