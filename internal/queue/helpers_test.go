package queue

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/lock"
)

// unusedClient is a client that is never used.
var unusedClient = redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})

// newOfflineBackend returns a backend that sends nothing, and a ticket that is in the key's queue. It is called without
// the mutex.
func newOfflineBackend(t *testing.T, key string) (*Backend, *ticket) {
	table := new(lock.Table)
	require.NoError(t, table.Init(nil))
	table.Mu.DisableChecks()
	m, err := New(table, unusedClient)
	require.NoError(t, err)
	if m.table.CheckKey(t.Context(), key) != nil {
		t.Skip("no lock can have this key")
	}
	m.Sending.Suspend()
	m.notifier.Mute()
	ln := m.lineFor(m.slotOf(key), key)
	ln.slot.subscribedOn = m.Servers[0]
	ln.acquiring = 1 // holds the new lock back
	l := lockOf(m, key, time.Minute)
	ln.acquiring, ln.unsent = 0, nil
	l.Value, l.Seq, l.Began = "value", 7, time.Time{}
	l.status.PutBack()
	m.tickets[l.Seq] = l
	t.Cleanup(func() {
		m.Mu.Lock()
		defer m.Mu.Unlock()
		ln.stopTimer()
	})
	return m, l
}

// addUnsent puts another waiter into a line, and sends nothing for it.
func addUnsent(m *Backend, ln *line) *ticket {
	ln.acquiring++
	m.Mu.Unlock()
	l := lockOf(m, ln.Key, time.Minute)
	m.Mu.Lock()
	ln.acquiring--
	return l
}

// lockOf starts to acquire a key, as callers do. It is called without the mutex.
func lockOf(m *Backend, key string, ttl time.Duration) *ticket {
	l := new(lock.Lock)
	m.table.Start(context.Background(), l, lock.CallLock, key, ttl, nil)
	return ticketOf(&l.Lease)
}
