package queue

import (
	"strings"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Handle returns the text with which another process can resume the tenure.
func (k *Keeper) Handle(t *lock.Tenure) string {
	return protocol.Handle{Prefix: k.Opts.Prefix, Name: strings.TrimPrefix(t.Key, k.Opts.Prefix), Value: t.Value}.String()
}

// Detached forgets a tenure whose key is left as it is.
//
// Invariant: nothing of this manager removes the owner value of a lock that was detached, as
// another process may count on it. It only takes the lock out of the queue, where a late
// request may have put it.
func (k *Keeper) Detached(tenure *lock.Tenure) {
	t := ticketOf(tenure)
	if t.joined {
		k.standDown(t)
	}
	wasGranted := k.tickets[t.Seq] == t
	k.unindex(t)
	if wasGranted && !k.Closed {
		// The grant may arrive again, and must not be mistaken for one that nobody waits for.
		k.tickets[t.Seq] = t
		time.AfterFunc(time.Until(t.ValidUntil), func() {
			k.Mu.Lock()
			defer k.Exit()
			k.unindex(t)
		})
	}
}
