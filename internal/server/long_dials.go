package server

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/protocol"
)

const (
	// These are go-redis's defaults.
	defaultDialTimeout, defaultDials = 5 * time.Second, 5

	// warnOfDialsAfter is how long an outage must last for a DialWarning. It is over after outagePause without a failure.
	warnOfDialsAfter = 3 * time.Second
	outagePause      = 2 * time.Second
)

// hasLongDials reports whether client is a cluster client that asks the nodes rather than Sentinels, and dials each for long.
func hasLongDials(client redis.UniversalClient) bool {
	_, o := unwrappedOptions(client)
	if o == nil || o.ClusterSlots != nil {
		return false
	}
	dials := time.Duration(cmp.Or(max(o.DialerRetries, 0), defaultDials))
	return dials*cmp.Or(max(o.DialTimeout, 0), defaultDialTimeout) >= defaultDialTimeout
}

// IsOutage reports whether an error counts towards a DialWarning. A server that rejects a connection, as for a wrong
// password, has answered the dial, and no failover will replace it.
func IsOutage(err error) bool {
	rejected := protocol.Classify(err) == protocol.Unsent && protocol.IsErrorReply(err)
	return MayBeReplaced(err) && !rejected
}

// A DialWarning asks for short dials during a cluster's outage, as a Reloader cannot get past every long one. It does nothing
// for other clients. It is guarded by the manager's mutex.
type DialWarning struct {
	base          *base.Base
	applies       bool
	first, latest time.Time // failures of the current outage
}

// Init prepares the warning for any client. It is called without the mutex.
func (w *DialWarning) Init(b *base.Base, client redis.UniversalClient) {
	w.base, w.applies = b, hasLongDials(client)
}

// RecordFailure records that a master has failed a request, or still answers none.
func (w *DialWarning) RecordFailure(now time.Time) {
	if !w.applies {
		return
	}
	if now.Sub(w.latest) > outagePause {
		w.first = now
	}
	w.latest = now
	if now.Sub(w.first) >= warnOfDialsAfter {
		w.first = now
		w.base.AlertLater(slog.LevelWarn, "", "requests to the cluster keep failing, and the client's long dials can delay the recovery: "+
			"set DialTimeout to 1s and DialerRetries to 1 in redis.ClusterOptions")
	}
}
