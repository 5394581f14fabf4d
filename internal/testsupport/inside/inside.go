package inside

import (
	"cmp"
	"reflect"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/keyspace"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/manager"
	"github.com/redislock/redislock/internal/queue"
	"github.com/redislock/redislock/internal/redlock"
)

// A Manager is what a redislock.LockManager is made of.
type Manager struct{ of *manager.Manager }

// backend is what both backends show.
type backend interface {
	Idle() bool
	Remembered() int
}

// Of returns the inside of a manager.
func Of(m *redislock.LockManager) Manager {
	return Manager{(*manager.Manager)(reflect.ValueOf(m).Elem().FieldByName("manager").Addr().UnsafePointer())}
}

// ID returns the manager's name in queues and channels.
func (m Manager) ID() string { return m.of.ID }

// Rush holds back all that would wait behind a rush of calls, until end is called.
func (m Manager) Rush() (end func()) { return m.of.Mu.SimulateBurst() }

// Idle reports whether the manager keeps nothing in memory for any lock.
func (m Manager) Idle() bool { return m.of.Backend().(backend).Idle() }

// Remembered returns how many locks the manager can find by their names.
func (m Manager) Remembered() int { return m.of.Backend().(backend).Remembered() }

// SawNoiseEvent reports whether an event of the key that frees nothing has come, and no recheck of the key is in flight.
func (m Manager) SawNoiseEvent(key string) bool {
	return m.of.Backend().(*queue.Backend).SawNoiseEvent(key)
}

// Watches reports whether the manager is subscribed to the events of a key.
func (m Manager) Watches(key string) bool { return m.of.Backend().(*queue.Backend).Watches(key) }

// Hears returns from how many nodes of a quorum events of the key arrive.
func (m Manager) Hears(key string) int { return m.of.Backend().(*redlock.Backend).Hears(key) }

// Listens reports whether the manager believes that it hears the key's grants.
func (m Manager) Listens(key string) bool { return m.of.Backend().(*queue.Backend).Listens(key) }

// IsRefreshingTopology reports whether the manager is finding out which servers have its slots.
func (m Manager) IsRefreshingTopology() bool {
	return m.of.Backend().(*queue.Backend).IsRefreshingTopology()
}

// Recheck rechecks the line of a key now.
func (m Manager) Recheck(key string) { m.of.Backend().(*queue.Backend).Recheck(key) }

// MissingFlags returns what has to be added to notify-keyspace-events.
func MissingFlags(have string) string { return keyspace.MissingFlags(have) }

// NoiseLimit returns after how many events that free nothing a key is no longer watched.
func NoiseLimit() int { return queue.NoiseLimit }

// ValueOf returns the owner value under which Redis knows a lock. Unlike Lock.Value, it lets later holders use the same.
func ValueOf(l *redislock.Lock) string {
	if l == nil {
		return ""
	}
	return lockOf(l).View().Value
}

// WasQueued reports whether a lock's call has found its key taken.
func WasQueued(l *redislock.Lock) bool { return lockOf(l).WasQueued() }

// OutcomeOfRelease returns what Unlock would have returned in place of Do, given the error of a Do whose function has returned
// nil. Do only logs a release that Redis has not confirmed.
func OutcomeOfRelease(l *redislock.Lock, errOfDo error) error {
	return cmp.Or(errOfDo, lockOf(l).ReleaseErr())
}

func lockOf(l *redislock.Lock) *lock.Lock {
	return (*lock.Lock)(reflect.ValueOf(l).Elem().FieldByName("lock").Addr().UnsafePointer())
}
