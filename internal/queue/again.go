package queue

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// tryAgain decides whether an op that failed unsettled is sent once more, and
// prepares it for that.
func (k *Keeper) tryAgain(o *op, err error, now time.Time) bool {
	if o.lock != nil {
		o.lock.SetFailure(err)
	}
	if k.Closed {
		return o.kind == opRelease && o.ReleasesAgainClosed(&k.Home, o.lock.IsAwaited())
	}
	return o.kind.tryAgain(k, o, err, now)
}

// maxReplicaTime is for how long one who does not stand in a line, and whose context
// sets no time, is refused by a replica before he is told so. A failover takes less; the
// address of a replica stays what it is.
const maxReplicaTime = 10 * time.Second

// maySoonBeServed tells whether to wait for servers that are changing their parts: all
// do so that have refused a call from the start. TryLock has a timer of its own.
func (o *op) maySoonBeServed(now time.Time) bool {
	refusedFor := now.Sub(o.Since)
	switch o.Failure {
	case protocol.Elsewhere, protocol.Changing, protocol.Replica:
		_, bounded := o.lock.Ctx().Deadline()
		return bounded || o.Failure != protocol.Replica || refusedFor < maxReplicaTime
	}
	return false
}
