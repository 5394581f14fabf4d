package queue

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/witness"
)

// Break takes a key away from its holder, and hands it on. The caller does not hold the mutex.
func (k *Keeper) Break(ctx context.Context, key, holderID string, b witness.Breaking) error {
	w, err := k.takeAway(ctx, key, holderID, b)
	if err != nil {
		return err
	}
	k.Mu.Lock()
	x := k.orphanOfWreck(w)
	if w.Grace > 0 {
		k.handOnAfter(x, w.Grace)
		k.Exit()
		return nil
	}
	x.TTL = lock.MaxUnlock
	x.AwaitRelease(time.Now())
	k.submit(&op{kind: opRelease, lock: x})
	_ = x.ExitAndWait(ctx) // if it fails, the key comes free by itself a moment later
	return nil
}

// takeAway breaks a lock and keeps its key taken. The caller does not hold the mutex.
func (k *Keeper) takeAway(ctx context.Context, key, holderID string, b witness.Breaking) (*witness.Wreck, error) {
	k.Mu.Lock()
	sl := k.slotOf(key)
	k.Mu.Unlock()
	return k.witness.TakeAway(ctx, key, holderID, b, witness.Site{Fence: sl.fence, Grants: sl.grants, Keeps: true})
}

// Broken makes sure that a key which was taken away is handed on, and that its owner value is not used again.
func (k *Keeper) Broken(value string, tenure *lock.Tenure) {
	if tenure != nil {
		ticketOf(tenure).valueArg = protocol.BrokenValue(value) // by which Unlock hands the key on
		return
	}
	for t := range k.AllAwaited {
		t.Sole = t.Sole || t.Value == value
	}
	for _, s := range k.stays.keys {
		if s.value == value {
			k.drop(s)
			k.handOnAfter(k.orphan(s.key, protocol.BrokenValue(s.value)), brokenStay)
			return
		}
	}
}

// steal puts a new lock on its way that takes another's away: it breaks that, and goes on with what is left
// of it. The caller holds the mutex.
func (k *Keeper) steal(t *ticket) {
	id := t.Options.Steals
	t.Amend().Steals = ""
	k.Running.Go(func() { // so that Close joins it
		// Who gives up in the middle leaves a key that is to be handed on: so the answer is waited for.
		w, err := k.takeAway(context.WithoutCancel(t.Ctx()), t.Key, id, witness.Breaking{Alone: true})
		k.Mu.Lock()
		defer k.Exit()
		switch {
		case t.State() != lock.Waiting && err == nil:
			k.submit(&op{kind: opRelease, lock: k.orphanOfWreck(w)})
		case t.State() != lock.Waiting:
		case err == nil:
			t.Amend().Resumes = w.Value
			k.sendAcquire(&op{kind: opAcquire, lock: t})
		case errors.Is(err, fault.ErrNotHeld):
			t.Enter()
		default:
			t.Abandon(err)
		}
	})
}

// orphanOfWreck stands for a lock that has the wreck's value. The caller holds the mutex.
func (k *Keeper) orphanOfWreck(w *witness.Wreck) *ticket {
	x := k.orphan(w.Key, w.Value)
	x.Amend().Share = w.Share
	return x
}
