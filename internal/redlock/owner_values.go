package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/ownvalue"
)

// This file keeps two locks of the manager from using one owner value on one key.

// admitUniqueValue creates the candidate for a lease, unless its owner value is in use. If a held lock has that value,
// the candidate waits until the nodes have said whether that lock still has the key.
func (be *Backend) admitUniqueValue(l *lock.Lease, secret ownvalue.Secret) error {
	if !l.HasChosenValue() {
		l.NewValue(secret)
	}
	if other := be.byValue.Duplicate(l); other != nil && other.State() == lock.Held {
		be.lineOf(l.Key).newCandidate(l).awaitsValue = true
		return nil
	}
	b, err := be.registerValue(l)
	if err == nil {
		be.lineOf(l.Key).newCandidate(l).ballot = b
	}
	return err
}

// registerValue registers a lease under its owner value. It returns the initial ballot if an earlier lock with that
// value is still being released, and nil otherwise.
func (be *Backend) registerValue(l *lock.Lease) (b *ballot, err error) {
	if other := be.byValue.Duplicate(l); other != nil {
		b = be.reuseValue(candidateOf(other))
		if b == nil {
			return nil, l.RefuseDuplicateValue()
		}
	}
	be.byValue.Add(l)
	return b, nil
}

// awaitValue checks the held lock that has the candidate's owner value. The candidate competes if that lock is lost,
// and fails otherwise.
func (be *Backend) awaitValue(cand *candidate) {
	be.notifier.CheckOwnership(be.byValue.Find(cand.Key, cand.Value), &notify.CheckWaiter{Done: func(err error) {
		if cand.State() != lock.Waiting {
			return
		}
		if err == nil {
			cand.ballot, err = be.registerValue(cand.Lease)
		}
		if err != nil {
			cand.Abandon(err)
			return
		}
		cand.awaitsValue = false
		be.start(cand)
	}})
}

// start lets a candidate compete if it is a try or the first waiter.
func (be *Backend) start(cand *candidate) {
	switch {
	case cand.Try:
		be.startTry(cand)
	case cand.line.first() == cand:
		be.compete(cand.line, cand.line.competeAt(time.Now()))
	}
}
