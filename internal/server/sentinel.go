package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/pipeline"
)

// A failover client of go-redis (9.19 to 9.24.1) asks one Sentinel for the master, and tries the others only if the
// lookup fails before the dial's context has ended. With the default options, the context always ends first if the
// Sentinel hangs. So if the master's machine vanishes together with that Sentinel, the client never finds the new master.
//
// go-redis has no call to drop a Sentinel, but drops it when a lookup fails with anything but a context's error. A lookup
// whose context has ended with a custom error fails in that way at once. The client then asks all Sentinels. If packets
// are dropped, the client uses the first answer. If the hanging Sentinel still accepts connections, the client first
// waits for up to two read timeouts, which only its options can shorten.

// canDropSentinel says that this go-redis can drop a Sentinel while a lookup reads from it. 9.19 deadlocks in that case,
// also when it drops the Sentinel by itself, and whatever its options are.
var canDropSentinel = pipeline.GoRedisAtLeast(22)

const (
	// sentinelTimeout is how long a Sentinel has to name the master, perhaps over a new connection. One that is only slow
	// must be kept: while the client chooses among slow Sentinels, its dials pile up and time out, and each of them makes
	// it drop the one that it has just chosen.
	sentinelTimeout = pipeline.ReplyTimeout

	// sentinelPause is the pause between two checks. It is also the longest ReadTimeout that causes no warning.
	sentinelPause = time.Second
)

// A SentinelWatch makes a failover client switch away from an unresponsive Sentinel. It does nothing for other clients.
// It is guarded by the manager's mutex.
type SentinelWatch struct {
	base     *base.Base
	lookUp   func(context.Context) error // makes the client ask its Sentinel for the master; nil: no checks
	checking bool
	recheck  bool // Ping was called during a check
}

// Init prepares the watch of a client, which may be wrapped, and warns if its options or version make it slow to switch
// Sentinels. It is called without the mutex.
func (w *SentinelWatch) Init(b *base.Base, client redis.UniversalClient) {
	w.base = b
	if follows, _ := UsesSentinel(client); !follows {
		return
	}
	if needsHandshakeHook {
		addHandshakeHook(b, client)
	}
	o, cluster := unwrappedOptions(client)
	w.lookUp = func(ctx context.Context) error { return lookUpMaster(ctx, o) }
	if cluster != nil {
		w.lookUp = func(ctx context.Context) error { _, err := cluster.ClusterSlots(ctx); return err }
	}
	if o.ReadTimeout <= 0 || o.ReadTimeout > sentinelPause || !canDropSentinel {
		b.Alert(slog.LevelWarn, "", "this Sentinel client may miss a failover if the master's machine hangs together with its Sentinel: "+
			"set ReadTimeout to 1s and MaxRetries to -1 in redis.FailoverOptions, and use go-redis 9.22 or newer")
	}
	if !canDropSentinel {
		w.lookUp = nil
	}
}

// lookUpMaster makes the client's dialer ask the Sentinel for the master, and returns nil if it names one. The network
// does not exist, so that the dial fails next, and the Sentinel is not blamed for a master that hangs in its handshake.
func lookUpMaster(ctx context.Context, o *redis.Options) error {
	conn, err := o.Dialer(ctx, "none", o.Addr)
	if err == nil {
		_ = conn.Close()
	}
	if failure, ok := err.(*net.OpError); ok && failure.Op == "dial" { //nolint:errorlint // failures of Sentinels are wrapped
		return nil
	}
	return err
}

// Ping tests in the background whether the client's Sentinel responds. It is called when the master has stalled or
// failed.
func (w *SentinelWatch) Ping() {
	if w.lookUp == nil || w.base.Closed() {
		return
	}
	if w.checking {
		w.recheck = true
		return
	}
	w.checking, w.recheck = true, false
	go func() { // Close does not wait for this goroutine: the client's reads cannot be interrupted
		if w.isUnresponsive() {
			w.switchSentinel()
		}
		select {
		case <-time.After(sentinelPause):
		case <-w.base.Quit.Done():
		}
		w.base.Mu.Lock()
		defer w.base.Mu.UnlockAndRun()
		w.checking = false
		if w.recheck {
			w.Ping()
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
	case <-time.After(sentinelTimeout + sentinelPause/4): // a dial of the master has ended by now
		return true
	case <-w.base.Quit.Done():
		return false
	}
}

// switchSentinel makes the client drop its Sentinel, and choose the one that answers first.
func (w *SentinelWatch) switchSentinel() {
	w.base.Alert(slog.LevelWarn, "", "the client's Sentinel does not answer: trying the others")
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.lookUp(dropSentinelContext{ended, time.Now().Add(sentinelPause / 4)})
	_ = w.lookUp(w.base.Quit) // without a Sentinel, the client would miss a failover
}

// A dropSentinelContext is a cancelled context whose error makes a lookup drop the client's Sentinel. It has that error
// only briefly: a lookup that takes longer has waited for the client to choose another Sentinel.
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

// Value hides the embedded context from derived contexts, which would otherwise report the embedded context's error.
func (dropSentinelContext) Value(any) any { return nil }
