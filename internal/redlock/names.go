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
func (k *Backend) admitByName(t *lock.Lease, secret ownvalue.Secret) error {
	if !t.HasChosenValue() {
		t.NewValue(secret)
	}
	if other := k.named.Namesake(t); other != nil && other.State() == lock.Held {
		k.lineOf(t.Key).nominate(t).unnamed = true
		return nil
	}
	b, err := k.takeName(t)
	if err == nil {
		k.lineOf(t.Key).nominate(t).ballot = b
	}
	return err
}

// takeName registers a lease under its value. It returns the ballot to begin with, if an earlier lock has left one.
func (k *Backend) takeName(t *lock.Lease) (b *ballot, err error) {
	if other := k.named.Namesake(t); other != nil {
		if b = k.reuseValue(candidateOf(other)); b == nil {
			return nil, t.RefuseNamesake()
		}
	}
	k.named.Add(t)
	return b, nil
}

// awaitName lets an unnamed candidate compete once its namesake has turned out to be lost.
func (k *Backend) awaitName(t *candidate) {
	k.notifier.Check(k.named.Find(t.Key, t.Value), &notify.CheckWaiter{Ctx: t.Ctx(), Done: func(err error) {
		if t.State() != lock.Waiting {
			return
		}
		if err == nil {
			t.ballot, err = k.takeName(t.Lease)
		}
		if err != nil {
			t.Abandon(err)
			return
		}
		t.unnamed = false
		k.start(t)
	}})
}

// start lets a named candidate compete, if it is its turn.
func (k *Backend) start(t *candidate) {
	switch {
	case t.Try:
		k.try(t)
	case t.line.first() == t:
		k.compete(t.line, t.line.competeAt(time.Now()))
	}
}
