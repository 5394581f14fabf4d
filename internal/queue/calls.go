package queue

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/protocol"
)

// This file has the calls that are about a key rather than a lease.

// Break takes a key away from its holder, and hands it over. It is called without the mutex.
func (be *Backend) Break(ctx context.Context, key string, b notify.BreakRequest) error {
	var w *notify.BrokenHold
	err := be.inSlot(ctx, key, func(sl *slot) (err error) {
		at := notify.BreakTarget{Fence: sl.fence, Grants: sl.grants, KeepKey: true}
		if be.clientKind.twoFences {
			at.SecondFence = sl.absent
		}
		w, err = be.notifier.BreakLock(ctx, key, b, at)
		return err
	})
	if err != nil {
		return err
	}
	be.Mu.Lock()
	left := lock.Orphan{Key: w.Key, Value: w.Value, Share: w.Share}
	if w.Grace > 0 {
		be.minHolds.handOverAfter(be.orphan(left), w.Grace)
		be.Mu.UnlockAndRun()
		return nil
	}
	left.TTL = lock.UnlockTimeout
	x := be.orphan(left)
	x.AwaitRelease(time.Now())
	be.discard(x)
	if err := x.UnlockMuAndWait(ctx); w.InMinHold || b.Value != "" { // in these cases the caller needs the release's result
		return err
	}
	return nil // if the release has failed, the key expires a moment later
}

// OnBroken makes sure that a key which was taken away is handed over, and that its owner value is not used again. lease
// is the lease that the break has ended, or nil.
func (be *Backend) OnBroken(value string, lease *lock.Lease) {
	switch t := ticketOf(lease); {
	case t == nil:
	case t.State() == lock.Lost:
		t.valueArg = protocol.BrokenValue(value) // Unlock hands the key over by releasing this value

		// The notice may be about an earlier grant, since which a recheck has taken the key again.
		if t.score != 0 && !t.HasChosenValue() {
			be.undoAcquire(t)
		}
		return
	default: // nobody works under the lease, so it needs no grace period
		be.endGrace(t)
		return
	}
	be.localHandovers.onBroken(value)
	for l := range be.table.AllAwaitingAnswer {
		if l.Value == value {
			l.ForbidReuse()
		}
	}
	be.lingers.onBroken(value)
}

// isBrokenAs reports whether value is what Break leaves of the ticket's owner value, and of no other lock's.
func (t *ticket) isBrokenAs(value string) bool {
	return protocol.IsBroken(value) && !t.HasChosenValue() && value == protocol.BrokenValue(t.Value)
}

// isKnownBroken reports whether OnBroken has replaced the value that the ticket's release names.
func (t *ticket) isKnownBroken() bool { return t.valueArg == protocol.BrokenValue(t.Value) }

// endGrace hands the key over if it is in the grace period of a Break of the ticket's lease, under which nobody works.
func (be *Backend) endGrace(t *ticket) {
	be.discard(be.orphan(lock.Orphan{Key: t.Key, Value: protocol.BrokenValue(t.Value), Share: t.Share()}))
}

// stealNotice returns the notice for the holder that the ticket steals from.
func (t *ticket) stealNotice() protocol.Broken {
	return t.backend().notifier.BreakNotice(t.Key, t.Resumes(), "")
}

// SetLimit sets how many permits the semaphore of a key has. It is called without the mutex.
func (be *Backend) SetLimit(ctx context.Context, key string, limit int64) error {
	if be.Serving.Err() != nil {
		return errs.ErrClosed
	}
	began := time.Now()
	return be.inSlot(ctx, key, func(sl *slot) error {
		ask := protocol.SetLimit{Lock: key, Keys: protocol.NewKeyArgs(key, key, sl.fence, sl.absent).All(), Limit: limit, Grants: sl.grants}
		for { // the script takes several steps
			reply, err := be.calls.Do(ctx, &calls.Call{Script: "limit.lua", Args: ask.Args(), Waiter: calls.Caller, Began: began})
			if err != nil {
				return err
			}
			if done, err := ask.Read(reply); done || err != nil {
				return err
			}
		}
	})
}

// inSlot calls f with the slot of a key, and once more if a CROSSSLOT reveals that the key has another slot. It is
// called without the mutex, and so is f.
func (be *Backend) inSlot(ctx context.Context, key string, f func(*slot) error) error {
	slotOf := func() *slot {
		be.Mu.Lock()
		defer be.Mu.Unlock()
		return be.slotOf(key)
	}
	first := slotOf()
	err := f(first)
	if !protocol.IsCrossSlot(err) {
		return err
	}
	found := make(chan struct{})
	be.Mu.Lock()
	be.findShards(func() { close(found) })
	be.Mu.UnlockAndRun()
	select {
	case <-found:
	case <-ctx.Done():
	}
	if sl := slotOf(); sl != first {
		return f(sl)
	}
	return be.withSetupHint(protocol.Final, err)
}
