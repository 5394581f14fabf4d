package redlock

import (
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/ownvalue"
)

// This file keeps two locks of the manager from using one owner value on one key.

// admitByName nominates a lease, unless its value is in use. If a held lock has that value, the candidate stays unnamed
// until the nodes have said whether that lock still has the key.
func (be *Backend) admitByName(l *lock.Lease, secret ownvalue.Secret) error {
	if !l.HasChosenValue() {
		l.NewValue(secret)
	}
	if other := be.named.Namesake(l); other != nil && other.State() == lock.Held {
		be.lineOf(l.Key).nominate(l).unnamed = true
		return nil
	}
	b, err := be.takeName(l)
	if err == nil {
		be.lineOf(l.Key).nominate(l).ballot = b
	}
	return err
}

// takeName registers a lease under its value. It returns the ballot to begin with, if an earlier lock has left one.
func (be *Backend) takeName(l *lock.Lease) (b *ballot, err error) {
	if other := be.named.Namesake(l); other != nil {
		if b = be.reuseValue(candidateOf(other)); b == nil {
			return nil, l.RefuseNamesake()
		}
	}
	be.named.Add(l)
	return b, nil
}

// awaitName lets an unnamed candidate compete once its namesake has turned out to be lost.
func (be *Backend) awaitName(cand *candidate) {
	be.notifier.Check(be.named.Find(cand.Key, cand.Value), &notify.CheckWaiter{Ctx: cand.Ctx(), Done: func(err error) {
		if cand.State() != lock.Waiting {
			return
		}
		if err == nil {
			cand.ballot, err = be.takeName(cand.Lease)
		}
		if err != nil {
			cand.Abandon(err)
			return
		}
		cand.unnamed = false
		be.start(cand)
	}})
}

// start lets a named candidate compete, if it is its turn.
func (be *Backend) start(cand *candidate) {
	switch {
	case cand.Try:
		be.try(cand)
	case cand.line.first() == cand:
		be.compete(cand.line, cand.line.competeAt(time.Now()))
	}
}
