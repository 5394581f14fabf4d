package lock

import (
	"context"
	"fmt"

	"github.com/redislock/redislock/internal/errs"
)

// ValueIndex finds leases by their key and owner value. It is guarded by the manager's mutex.
type ValueIndex map[[2]string]*Lease

var errValueInUse = errs.Invalid("owner value is in use by another lock on this key")

// RefuseDuplicateValue returns the error for a second lock with the same chosen value.
func (l *Lease) RefuseDuplicateValue() error {
	err := l.asRefusal(errValueInUse)
	if l.Try {
		l.setExtras().refusal = err // so that TryDo skips its work
	}
	return err
}

// Add registers a lease, replacing any other of the same name.
func (n ValueIndex) Add(l *Lease) { n[[2]string{l.Key, l.Value}] = l }

// Find returns the lease of that name, or nil.
func (n ValueIndex) Find(key, value string) *Lease { return n[[2]string{key, value}] }

// Remove undoes Add. It reports whether the name was still the lease's.
func (n ValueIndex) Remove(l *Lease) bool {
	name := [2]string{l.Key, l.Value}
	if n[name] != l {
		return false
	}
	delete(n, name)
	return true
}

// Duplicate returns the lease that still uses the value which the caller of a new one has chosen, or nil.
func (n ValueIndex) Duplicate(l *Lease) *Lease {
	if !l.HasChosenValue() {
		return nil
	}
	if other := n.Find(l.Key, l.Value); other != nil {
		other.LoseIfExpired(l.Began)
	}
	if other := n.Find(l.Key, l.Value); other != nil && other.state != Lost {
		return other
	}
	return nil
}

// UnlockValue releases the exclusive lock of this manager that has the given owner value, with its re-entries, and waives
// its minimum hold. It returns ErrNotHeld if there is none. The caller does not hold the mutex.
func (table *Table) UnlockValue(ctx context.Context, key, value string) error {
	var locks []*Lock
	table.Mu.Lock()
	for lease := range table.HeldOn(key) {
		if lease.Value == value && !lease.callerUnlocked && !lease.IsShared() && !lease.IsPart() {
			locks = append(locks, lease.caller)
			lease.reserveValue()
			lease.InRedis().WaiveMinHold()
		}
	}
	table.Exit()
	err := errs.ErrNotHeld
	for _, l := range locks {
		err = l.Relinquish(ctx) // the last one releases the key
	}
	return err
}

// Local handover and lingering let one holder after another use the same owner value in Redis.
//
// Invariant: a value that a caller has seen names one holder. Once seen, it is passed on to nobody; and once it may have
// been passed on, it is not shown.

// reuse has flags about later holders of a lease's owner value.
type reuse uint8

const (
	reuseForbidden reuse = 1 << iota // see ForbidReuse
	valuePassedOn                    // see PassValueOn
)

// RevealValue returns the owner value for the lock's caller, who does not hold the mutex.
func (l *Lock) RevealValue() string {
	if l.IsNone() {
		return ""
	}
	l.table.Mu.LockAsHolder()
	defer l.table.Exit()
	if l.reuse&valuePassedOn != 0 {
		return fmt.Sprint(l.Value, "+", l.Token) // which no key has
	}
	l.reserveValue()
	return l.Value
}

// reserveValue keeps later holders from using the owner value.
func (l *Lease) reserveValue() {
	l.ForbidReuse()
	if l.Token != 0 { // a waiter has not got its group's value yet
		l.InRedis().ForbidReuse()
	}
	if l.state == Held {
		l.LeaveLocalHandover()
	}
}

// PassValueOn records that the next holder may use the owner value of a lock that has ended, unless that is forbidden.
func (l *Lease) PassValueOn() {
	if l.InRedis().IsReusable() {
		l.reuse |= valuePassedOn
	}
}
