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

// Break takes a key away from its holder, and hands it on. It is called without the mutex.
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
	k.submit(&op{kind: opRelease, ticket: x})
	_ = x.ExitAndWait(ctx) // if it fails, the key comes free by itself a moment later
	return nil
}

// takeAway breaks a lock and keeps its key taken. It is called without the mutex.
func (k *Keeper) takeAway(ctx context.Context, key, holderID string, b witness.Breaking) (*witness.Wreck, error) {
	k.Mu.Lock()
	sl := k.slotOf(key)
	k.Mu.Unlock()
	return k.witness.TakeAway(ctx, key, holderID, b, witness.Site{Fence: sl.fence, Grants: sl.grants, Keeps: true})
}

// Broken makes sure that a key which was taken away is handed on, and that its owner value is not used again.
func (k *Keeper) Broken(value string, tenure *lock.Tenure) {
	if tenure != nil {
		ticketOf(tenure).valueArg = protocol.BrokenValue(value) // Unlock hands the key on with this value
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

// steal starts an acquisition that takes the key from another holder. It breaks that holder's lock and resumes what is
// left of it.
func (k *Keeper) steal(t *ticket) {
	id := t.Options.Steals
	t.Amend().Steals = ""
	k.Running.Go(func() { // so that Close joins it
		// A caller that gives up midway leaves a key that must be handed on, so wait for the answer.
		w, err := k.takeAway(context.WithoutCancel(t.Ctx()), t.Key, id, witness.Breaking{Alone: true})
		k.Mu.Lock()
		defer k.Exit()
		switch {
		case t.State() != lock.Waiting && err == nil:
			k.submit(&op{kind: opRelease, ticket: k.orphanOfWreck(w)})
		case t.State() != lock.Waiting:
		case err == nil:
			t.Amend().Resumes = w.Value
			k.sendAcquire(&op{kind: opAcquire, ticket: t})
		case errors.Is(err, fault.ErrNotHeld):
			t.Enter()
		default:
			t.Abandon(err)
		}
	})
}

// orphanOfWreck returns an orphan with the wreck's value.
func (k *Keeper) orphanOfWreck(w *witness.Wreck) *ticket {
	x := k.orphan(w.Key, w.Value)
	x.Amend().Share = w.Share
	return x
}
