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
func (m *Keeper) Break(ctx context.Context, key, holderID string, b witness.Breaking) error {
	w, err := m.takeAway(ctx, key, holderID, b)
	if err != nil {
		return err
	}
	m.Mu.Lock()
	x := m.orphanOfWreck(w)
	if w.Grace > 0 {
		m.handOnAfter(x, w.Grace)
		m.Exit()
		return nil
	}
	x.TTL = lock.MaxUnlock
	x.AwaitRelease(time.Now())
	m.submit(&op{kind: opRelease, lock: x})
	_ = x.ExitAndWait(ctx) // if it fails, the key comes free by itself a moment later
	return nil
}

// takeAway breaks a lock and keeps its key taken. The caller does not hold the mutex.
func (m *Keeper) takeAway(ctx context.Context, key, holderID string, b witness.Breaking) (*witness.Wreck, error) {
	m.Mu.Lock()
	sl := m.slotOf(key)
	m.Mu.Unlock()
	return m.witness.TakeAway(ctx, key, holderID, b, witness.Site{Fence: sl.fence, Grants: sl.grants, Keeps: true})
}

// Broken makes sure that a key which was taken away is handed on, and that its owner value is not used again.
func (m *Keeper) Broken(value string, t *lock.Tenure) {
	if t != nil {
		ticketOf(t).valueArg = protocol.BrokenValue(value) // by which Unlock hands the key on
		return
	}
	for l := range m.AllAwaited {
		l.Sole = l.Sole || l.Value == value
	}
	for _, s := range m.stays.keys {
		if s.value == value {
			m.drop(s)
			m.handOnAfter(m.orphan(s.key, protocol.BrokenValue(s.value)), brokenStay)
			return
		}
	}
}

// steal puts a new lock on its way that takes another's away: it breaks that, and goes on with what is left
// of it. The caller holds the mutex.
func (m *Keeper) steal(l *ticket) {
	id := l.Options.Steals
	l.Amend().Steals = ""
	m.Running.Go(func() { // so that Close joins it
		// Who gives up in the middle leaves a key that is to be handed on: so the answer is waited for.
		w, err := m.takeAway(context.WithoutCancel(l.Ctx()), l.Key, id, witness.Breaking{Alone: true})
		m.Mu.Lock()
		defer m.Exit()
		switch {
		case l.State() != lock.Waiting && err == nil:
			m.submit(&op{kind: opRelease, lock: m.orphanOfWreck(w)})
		case l.State() != lock.Waiting:
		case err == nil:
			l.Amend().Resumes = w.Value
			m.sendAcquire(&op{kind: opAcquire, lock: l})
		case errors.Is(err, fault.ErrNotHeld):
			l.Enter()
		default:
			l.Abandon(err)
		}
	})
}

// orphanOfWreck stands for a lock that has the wreck's value. The caller holds the mutex.
func (m *Keeper) orphanOfWreck(w *witness.Wreck) *ticket {
	x := m.orphan(w.Key, w.Value)
	x.Amend().Share = w.Share
	return x
}
