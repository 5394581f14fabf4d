package lock

import (
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

func (m *Manager) checkMinHold(o *LockOptions) error {
	switch {
	case o.MinHold == 0:
		return nil
	case !m.terms.single:
		return Invalid("WithMinHold: the nodes of a quorum cannot keep a key taken together once its lock is released")
	case o.Renew && o.MaxHold < o.MinHold:
		return Invalid("auto-renew: max hold %v is below the min hold %v", o.MaxHold, o.MinHold)
	}
	return nil
}

// A key whose lock was released before its shortest hold is over rests until then: under a
// value that stands for no lock, so that nothing that was sent for the released one has an
// effect on it. The manager hands it on; if it is gone by then, the lease of the rest ends,
// and those who wait look at the line, as at the end of any lease.
//
// Invariants: a key rests from the release on until its shortest hold is over, and hardly
// longer. Nobody is handed it before.

// resting are the keys that this manager has to hand on, by their values. Guarded by the
// manager's mutex.
type resting map[string]*time.Timer

// mustRest tells that the lock, which is about to be released, was held for less than it
// was to be.
func (l *Lock) mustRest() bool {
	until := l.extras().restUntil
	return until != nil && time.Now().Before(*until)
}

// restingValue returns what the key of a lock that was released has while it rests. A value
// of the caller's choice may be another lock's as well, the number is not.
func (l *Lock) restingValue() string {
	if l.hasChosenValue() {
		return protocol.RestingValue(fmt.Sprint(l.manager.id, ".", l.seq))
	}
	return protocol.RestingValue(l.value)
}

// rested takes in the answer of rest.lua: whether the key was the lock's until now.
func (m *Manager) rested(o *op) (released bool, err error) {
	left, ok := protocol.AsInt(o.cmd.Val())
	if !ok {
		return false, fmt.Errorf("unexpected reply to rest: %v", o.cmd.Val())
	}
	if left < 0 {
		return false, nil
	}
	if m.closed {
		return true, nil // the lease of the rest ends by itself
	}
	m.handOnAfter(m.ghost(o.lock.key, o.lock.restingValue()), time.Duration(left)*time.Millisecond)
	return true, nil
}

// handOnAfter releases a key after d that rests by the value of x.
func (m *Manager) handOnAfter(x *Lock, d time.Duration) {
	if m.resting == nil {
		m.resting = make(resting)
	}
	m.resting[x.value] = time.AfterFunc(d, func() {
		m.mu.Lock()
		defer m.exit()
		if m.resting[x.value] != nil {
			delete(m.resting, x.value)
			m.submit(&op{kind: opRelease, lock: x})
		}
	})
}

// stop leaves the keys to the ends of their leases.
func (r resting) stop() {
	for value, timer := range r {
		timer.Stop()
		delete(r, value)
	}
}
