package queue

import (
	"strings"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Handle returns the text with which another process can resume the tenure.
func (m *Keeper) Handle(l *lock.Tenure) string {
	return protocol.Handle{Prefix: m.Opts.Prefix, Name: strings.TrimPrefix(l.Key, m.Opts.Prefix), Value: l.Value}.String()
}

// Detached forgets a tenure whose key is left as it is.
//
// Invariant: nothing of this manager removes the owner value of a lock that was detached, as
// another process may count on it. It only takes the lock out of the queue, where a late
// request may have put it.
//
// The caller holds the mutex.
func (m *Keeper) Detached(t *lock.Tenure) {
	l := ticketOf(t)
	if l.joined {
		m.standDown(l)
	}
	wasGranted := m.tickets[l.Seq] == l
	m.disown(l)
	if wasGranted && !m.Closed {
		// The message may come once more, and must not be taken for one that nobody waits for.
		m.tickets[l.Seq] = l
		time.AfterFunc(time.Until(l.ValidUntil), func() {
			m.Mu.Lock()
			defer m.Exit()
			m.disown(l)
		})
	}
}
