package server

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/pipeline"
)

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

// Init prepares the watch of a client, which may be wrapped, and warns if its options make it slow to switch Sentinels.
// It is called without the mutex.
func (w *SentinelWatch) Init(b *base.Base, client redis.UniversalClient) {
	w.base = b
	if follows, _ := UsesSentinel(client); !follows {
		return
	}
	o, cluster := unwrappedOptions(client)
	w.lookUp = func(ctx context.Context) error { return goredis.LookUpMaster(ctx, o) }
	if cluster != nil {
		w.lookUp = func(ctx context.Context) error { _, err := cluster.ClusterSlots(ctx); return err }
	}
	if o.ReadTimeout <= 0 || o.ReadTimeout > sentinelPause {
		b.Alert(slog.LevelWarn, "", "this Sentinel client may miss a failover if the master's machine hangs together with its Sentinel: "+
			"set ReadTimeout to 1s and MaxRetries to -1 in redis.FailoverOptions")
	}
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

// switchSentinel makes the client drop its Sentinel, and choose the one that answers first. If the hanging Sentinel still
// accepts connections, the client first waits for up to two read timeouts, which only its options can shorten.
func (w *SentinelWatch) switchSentinel() {
	w.base.Alert(slog.LevelWarn, "", "the client's Sentinel does not answer: trying the others")
	goredis.DropSentinel(w.lookUp, sentinelPause/4)
	_ = w.lookUp(w.base.Quit) // without a Sentinel, the client would miss a failover
}
