package queue

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// tryAgain reports whether to resend an op whose failure has settled nothing, and prepares the op to be resent.
func (k *Keeper) tryAgain(o *op, err error, now time.Time) bool {
	if o.ticket != nil {
		o.ticket.SetFailure(err)
	}
	if k.Closed {
		return o.kind == opRelease && o.ReleasesAgainClosed(&k.Home, o.ticket.IsAwaited())
	}
	return o.kind.tryAgain(k, o, err, now)
}

// maxReplicaTime is how long a replica may refuse a caller before the caller is told, if that caller is not in the
// queue and its context has no deadline. A failover takes less time, whereas waiting does not help if the address is a
// replica's.
const maxReplicaTime = 10 * time.Second

// maySoonBeServed reports whether to wait for servers that are changing roles. Any server that has refused a call from
// the start counts as one. TryLock has a timer of its own.
func (o *op) maySoonBeServed(now time.Time) bool {
	refusedFor := now.Sub(o.Since)
	switch o.Failure {
	case protocol.Elsewhere, protocol.Changing, protocol.Replica:
		_, bounded := o.ticket.Ctx().Deadline()
		return bounded || o.Failure != protocol.Replica || refusedFor < maxReplicaTime
	}
	return false
}
