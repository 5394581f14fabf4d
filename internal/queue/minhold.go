package queue

import (
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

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

// restingValue returns what the key of a lock that was released has while it rests. A value
// of the caller's choice may be another lock's as well, the number is not.
func (t *ticket) restingValue() string {
	if t.HasChosenValue() {
		return protocol.RestingValue(fmt.Sprint(t.keeper().ID, ".", t.Seq))
	}
	return protocol.RestingValue(t.Value)
}

// rested takes in the answer of rest.lua: whether the key was the lock's until now.
func (k *Keeper) rested(o *op) (released bool, err error) {
	left, ok := protocol.AsInt(o.Cmd.Val())
	if !ok {
		return false, fmt.Errorf("unexpected reply to rest: %v", o.Cmd.Val())
	}
	if left < 0 {
		return false, nil
	}
	if k.Closed {
		return true, nil // the lease of the rest ends by itself
	}
	k.handOnAfter(k.orphan(o.lock.Key, o.lock.restingValue()), time.Duration(left)*time.Millisecond)
	return true, nil
}

// handOnAfter releases a key after d that rests by the value of x.
func (k *Keeper) handOnAfter(x *ticket, d time.Duration) {
	if k.resting == nil {
		k.resting = make(resting)
	}
	k.resting[x.Value] = time.AfterFunc(d, func() {
		k.Mu.Lock()
		defer k.Exit()
		if k.resting[x.Value] != nil {
			delete(k.resting, x.Value)
			k.submit(&op{kind: opRelease, lock: x})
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
