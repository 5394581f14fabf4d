package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// leaderGrace is how long a leader whose lock is broken has to finish its work, unless the caller says otherwise.
const leaderGrace = 5 * time.Second

// A BreakRequest describes one call of Break or ReleaseValue.
type BreakRequest struct {
	HolderID, Value string        // one of the two identifies the holder
	Grace           time.Duration // negative: leaderGrace for a leader, and none for others
	Reason          string
}

// A BrokenHold is what remains of a broken lock until its key is handed over.
type BrokenHold struct {
	Key       string
	Value     string // the value of the key, or of one of its sharers
	Share     *mode.Sharing
	Grace     time.Duration // how long the key is left to the holder
	InMinHold bool          // nothing was changed: the key is in a minimum hold, which ends when Value is released
}

// A BreakTarget has what the backend knows about the key of a lock that is to be broken.
type BreakTarget struct {
	Fence, Grants any  // the fence key and the prefix of grant channels, as script arguments
	SecondFence   any  // a second fence key that draw.lua also raises; usually nil
	KeepKey       bool // the key stays taken, with the BrokenHold's value, until the backend hands it over
}

// BreakLock breaks the lock of one holder of the key, and notifies that holder. It is called without the mutex.
//
// Invariant: only the owner value by which the holder was found is replaced, so a later holder loses nothing.
func (nt *Notifier) BreakLock(ctx context.Context, key string, b BreakRequest, at BreakTarget) (_ *BrokenHold, err error) {
	began := time.Now()
	value, share, errGone := b.Value, (*mode.Sharing)(nil), errOtherValue
	if value == "" {
		errGone = errOtherHolder
		value, share, err = nt.FindHolder(ctx, key, b.HolderID)
		if err != nil {
			return nil, err
		}
	}
	hold := &BrokenHold{Key: key, Share: share}
	if ownvalue.IsMinHold(value) && b.Value == "" { // a minimum hold has no holder to notify, and is handed over unchanged
		hold.Value, hold.InMinHold = value, true
		return hold, nil
	}
	if at.KeepKey {
		hold.Value = protocol.BrokenValue(value)
	}
	nt.Mu.Lock()
	notice := nt.BreakNotice(key, value, b.Reason)
	nt.Mu.Unlock()
	notice.Released = b.Value != ""
	c := breakCall(value, b.Grace, hold, at, notice)
	c.Waiter, c.Began = calls.Caller, began
	broken, gone, majority := 0, 0, nt.majority()
	answers, err := calls.Ask(ctx, nt.senders, c, func(a calls.Answer) bool {
		left, ok := protocol.AsInt(a.Reply)
		switch {
		case a.Err != nil || !ok:
		case left < 0:
			gone++
		default:
			broken++
			hold.Grace = time.Duration(left) * time.Millisecond
		}
		return broken >= majority || gone >= majority
	})
	switch {
	case err != nil:
		return nil, err
	case gone > len(answers)/2, notice.Released && hold.Grace > 0: // a grace period: Break came before this release
		return nil, errGone
	case broken <= len(answers)/2:
		return nil, noMajorityError(answers)
	}
	nt.Mu.Lock()
	defer nt.Mu.UnlockAndRun()
	nt.RecordBreak(notice, hold.Grace)
	return hold, nil
}

// breakCall returns the call of break.lua that replaces an owner value by hold.Value. For grace, see BreakRequest.
func breakCall(value string, grace time.Duration, hold *BrokenHold, at BreakTarget, notice protocol.Broken) *calls.Call {
	key, kind := hold.Key, any("")
	if grace < 0 && ownvalue.Leads.IsOn(value) {
		grace = leaderGrace
	}
	if hold.Share != nil {
		kind = hold.Share.Kind
	}
	// In a cluster the script removes no key, so it may run while its slot migrates.
	keys := append(protocol.NewKeyArgs(key, key, at.Fence, at.SecondFence).All()[1:], protocol.DescriptionOf(key, ""), protocol.AboutOf(key), protocol.BrokenOf(key))
	args := []any{value, hold.Value, max(grace, 0).Milliseconds(), protocol.BrokenMargin.Milliseconds(), at.Grants, kind,
		ownvalue.ID(value), protocol.ChannelOf(value), notice.String()}
	if notice.Released { // a caller may have chosen any owner value, even one that looks generated
		args = append(args, protocol.ChosenChannel, protocol.Released{Key: key}.String())
	}
	c := calls.Script("break.lua", keys, args...)
	if _, _, generated := ownvalue.Parse(value); !generated { // a late copy would release the next lock that is given this value
		c.Overlap = calls.NoOverlap
	}
	return c
}

// BreakNotice returns the notice for the holder with the given owner value that this manager has broken its lock.
func (nt *Notifier) BreakNotice(key, value, reason string) protocol.Broken {
	who := nt.Inspector.Identity()
	return protocol.Broken{Value: protocol.ValueAlias(value), Key: []byte(key), By: inspect.PublicName(who.Owner, who.Host, who.PID), Reason: reason}
}

// RecordBreak records that this manager has broken a lock. A holder in this manager is notified directly, as the
// subscription may not exist yet.
func (nt *Notifier) RecordBreak(b protocol.Broken, grace time.Duration) {
	if b.Released {
		nt.onReleased(protocol.Released{Key: string(b.Key)})
	} else {
		nt.LogLater(slog.LevelInfo, "lock broken", []any{"key", string(b.Key), "owner", ownvalue.ID(b.Value), "grace", grace, "reason", b.Reason})
	}
	if manager, _, _ := ownvalue.Parse(b.Value); manager == nt.ID {
		nt.onBroken(b)
	}
}

var (
	errOtherHolder = errs.Causes(errs.ErrNotHeld, errors.New("that holder no longer holds the key"))
	errOtherValue  = errs.Causes(errs.ErrNotHeld, errors.New("the key does not have that owner value"))
)

// FindHolder returns the owner value of the key's holder with the given id, and how that holder shares the key. It is
// called without the mutex.
func (nt *Notifier) FindHolder(ctx context.Context, key, id string) (value string, share *mode.Sharing, err error) {
	c, answered := calls.Script("holders.lua", []any{key, protocol.KeysOf(key).Sharers}), 0
	answers, err := calls.Ask(ctx, nt.senders, c.For(calls.Caller, calls.DefaultTimeout), func(a calls.Answer) bool {
		if a.Err == nil {
			answered++
			value, share = protocol.FindHolder(a.Reply, id)
		}
		return value != "" || answered > len(nt.senders)/2 // a holder has the key on some node of every majority
	})
	switch {
	case err != nil, value != "":
		return value, share, err
	case answered <= len(answers)/2:
		return "", nil, noMajorityError(answers)
	}
	return "", nil, errOtherHolder
}

// noMajorityError returns an error that explains why the outcome of a call is unknown.
func noMajorityError(answers []calls.Answer) error {
	reasons := []error{errors.New("no majority of the nodes agrees")}
	for i, a := range answers {
		switch {
		case protocol.Classify(a.Err).Succeeded():
		case len(answers) == 1:
			return a.Err
		default:
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(answers), a.Err))
		}
	}
	return errs.Causes(reasons...)
}

// lossCause returns the error for the holder of a lock that was broken, or released by another caller.
func lossCause(b protocol.Broken) error {
	if b.Released {
		return errs.Causes(errs.ErrTakenAway, fmt.Errorf("%w by %q", errs.ErrReleasedByValue, b.By))
	}
	detail := fmt.Sprintf("by %q", b.By)
	if b.Reason != "" {
		detail += ": " + b.Reason
	}
	return errs.Causes(errs.ErrBroken, errors.New(detail))
}

// onBroken handles the notice that a local lock with a generated owner value was broken. For chosen values, see
// onReleased.
//
// Invariant: the notice takes effect even if it overtakes the grant or reply that gave the lock that value. Those arrive
// on other connections, and a process that wakes from a pause reads its connections in any order.
func (nt *Notifier) onBroken(b protocol.Broken) {
	l := nt.findBrokenHolder(b)
	if l != nil {
		l.Lose(lossCause(b))
		l.WaiveMinHold()
	} else {
		l = nt.findBrokenWaiter(b)
		if l != nil {
			l.Abandon(errs.Causes(errs.ErrNotAcquired, errs.ErrLost, lossCause(b)))
		}
	}
	nt.backend.OnBroken(b.Value, l)
}

// isAbout reports whether a notice can only be about this lease. A chosen value may have been an earlier holder's too.
func isAbout(b protocol.Broken, l *lock.Lease) bool { return l.Value == b.Value && !l.HasChosenValue() }

// findBrokenHolder returns the held lease that Redis knows by the broken value, or will once a conversion is answered.
func (nt *Notifier) findBrokenHolder(b protocol.Broken) *lock.Lease {
	held := nt.AllHeld
	if b.Key != nil {
		held = nt.HeldOn(string(b.Key))
	}
	for l := range held {
		if isAbout(b, l) || l.IsConvertingTo(b.Value) {
			return l.InRedis()
		}
	}
	return nil
}

// findBrokenWaiter returns the waiting lease that has the broken value.
func (nt *Notifier) findBrokenWaiter(b protocol.Broken) (found *lock.Lease) {
	consider := func(l *lock.Lease) {
		if l.State() == lock.Waiting && isAbout(b, l) && !l.IsMember() {
			found = l
		}
	}
	for l := range nt.AllAwaitingAnswer {
		consider(l) // a TryLock is in no line
	}
	nt.Lines(func(ln *lock.Line) {
		for l := ln.First; l != nil && (b.Key == nil || ln.Key == string(b.Key)); l = l.Next {
			consider(l)
		}
	})
	return found
}
