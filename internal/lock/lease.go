package lock

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
)

// State is the state of a lease. Only moveTo changes it.
type State uint8

// The states of a lease.
const (
	Waiting State = iota // no answer yet
	Held
	Lost    // was held, no longer is; the key may still be there
	Leaving // the caller has its answer; something may still be in Redis
	Gone    // nothing is left to do
)

// transitions lists the allowed changes of state, each with the functions of transitions.go that make it.
var transitions = [Gone + 1][Gone + 1]bool{
	Waiting: {Held: true, Leaving: true, Gone: true}, // Hold and HoldMember, Abandon, refuse
	Held:    {Lost: true, Leaving: true, Gone: true}, // Lose, End, detach
	Lost:    {Leaving: true},                         // End
	Leaving: {Gone: true},                            // Forget
}

// multiKeyTransitions is the same for a lock of several keys. It has nothing of its own in Redis, so it skips Leaving.
var multiKeyTransitions = [Gone + 1][Gone + 1]bool{
	Waiting: {Held: true, Gone: true}, // holdMultiKey, failMultiKey
	Held:    {Lost: true, Gone: true}, // loseMultiKey, endMultiKey
	Lost:    {Gone: true},             // endMultiKey
}

// moveTo changes the state of the lease.
func (l *Lease) moveTo(to State) {
	if base.ChecksInvariants {
		l.table.Mu.AssertHeld()
		allowed := &transitions
		if l.role == roleMultiKey {
			allowed = &multiKeyTransitions
		}
		if !allowed[l.state][to] {
			base.Assert(false, fmt.Sprintf("a lease does not move from state %d to state %d", l.state, to))
		}
	}
	l.state = to
}

// A role says whom a lease serves, and whether Redis knows it.
type role uint8

const (
	roleSingle   role = iota // it serves its caller alone
	roleHost                 // it serves its caller, and the members of its group: re-entries, or a local handover
	roleGroup                // it serves a group of readers, and has no caller
	roleMember               // a reader, or a follower in a local handover: Redis knows only its group's lease
	roleReentry              // a member that has re-entered a held lock; it has no driver, and stands in no line
	roleMultiKey             // the whole of a lock of several keys: Redis knows only the leases of its parts
	roleOrphan               // it serves nobody, and is only cleaned up
)

// A Lease is one hold on one key in Redis, from the first request until nothing of it is left there: an owner value, a
// fencing token and an expiry. It is all that a Backend knows of a lock. Most leases belong to one Lock: see role for
// the others. Other packages read its fields, and change it only through its methods.
//
// A Lease is guarded by the manager's mutex, which the caller of every method holds.
type Lease struct {
	table  *Table
	caller *Lock  // nil for an orphan, and for a group of readers
	Driver Driver // nil for a call that was refused at once, for a re-entry, and for several keys as a whole
	Line   *Line

	Key     string
	Value   string
	TTL     time.Duration
	Options *LockOptions // as parsed: they never change, and other leases may share them
	Seq     uint64       // names this lease among the manager's
	Began   time.Time
	waited  time.Duration // from Began until it was held

	state          State
	role           role
	Try            bool // it does not wait its turn
	Detached       bool // it is gone, and the key was left as it is
	renews         bool // by its options, or for a re-entry: see renewFor
	reuse          reuse
	lateGrants     uint8
	callerUnlocked bool  // its caller has unlocked it, and it is held on for others: see reentry.go
	unlocking      bool  // Unlock waits for cleaned
	releasePending bool  // it was held and is leaving: see shutdownState
	dialFailed     bool  // the last attempt could not connect
	dialTimerSet   bool  // a timer will end the wait if Redis stays unreachable
	groupAt        int32 // index in the group, -1 once it has left

	heapIndex [heapKinds]int32 // valid only while the lease is in the heap: see timerHeap.contains

	list       *List // its Line, or the recent ones of its timetable
	prev, Next *Lease

	Token      int64
	ValidUntil time.Time
	reason     error // why it is not held; nil while it is held or waits

	releaseDone sync.WaitGroup // done by AnswerUnlock
	releaseErr  error          // the outcome of the release; it does not change after that
	deadline    time.Duration  // in its timetable: when its loss is due, or see AnswerDeadline

	renewal *renewal // nil without WithAutoRenew, and before it is held
	Group   *Group   // nil unless several locks share one lease
	extra   *extras  // nil while it has needed none
}

// State returns where the lease stands.
func (l *Lease) State() State { return l.state }

// Reason returns why the lease is not held, or nil while it is held or waits.
func (l *Lease) Reason() error { return l.reason }

// CallerUnlocked reports whether the caller has unlocked a lease that is held on for others.
func (l *Lease) CallerUnlocked() bool { return l.callerUnlocked }

// IsUnlockWaiting reports whether a caller waits in Unlock for the release.
func (l *Lease) IsUnlockWaiting() bool { return l.unlocking }

// IsPart reports whether the key is one of several that a caller wants together.
func (l *Lease) IsPart() bool { return l.caller != nil && l.caller.part }

// IsReentry reports whether the caller has re-entered another lock. A re-entry never stands in a line.
func (l *Lease) IsReentry() bool { return l.role == roleReentry }

// Failure returns the last failure to reach Redis, or nil.
func (l *Lease) Failure() error { return l.extras().failure }

// SetFailure records the last failure to reach Redis.
func (l *Lease) SetFailure(err error) { l.setExtras().failure = err }

// Refusal returns the error with which the call is about to fail because the key is taken, or nil.
func (l *Lease) Refusal() error { return l.extras().refusal }

// extras has the fields that most leases do not need. They are kept apart because there may be very many locks: see
// TestSizes. They are guarded by the manager's mutex.
type extras struct {
	failure error // the last failure to reach Redis
	refusal error // see Refusal
	err     error // what Err returns, once somebody has asked

	done      chan struct{}   // made by Done
	settled   chan struct{}   // made by Settled
	contended chan struct{}   // made by Contended
	endHooks  *endHook        // the head of the list
	search    *DeadlockSearch // made by Search
	waitEnded func()          // is called once the lock does not wait any more
	inProfile bool            // see WithProfile

	shielded         context.Context // stands in for the caller's context during the wait: see shieldWait
	minHoldUntil     *time.Time      // the key stays taken until then, or nil: see WithMinHold
	changes          *changes        // nil while the options say it all
	longestExtension time.Duration   // the longest extension that was asked for, if that is longer than the TTL
	inflatedUntil    time.Duration   // when a lease ends that is too long, see inflation.go; 0: it is not
}

// extras returns a copy of the lease's extras, for reading.
func (l *Lease) extras() extras {
	if l.extra == nil {
		return extras{}
	}
	return *l.extra
}

// setExtras returns the lease's extras for writing, and allocates them if necessary.
func (l *Lease) setExtras() *extras {
	if l.extra == nil {
		l.extra = new(extras)
	}
	return l.extra
}

// HasEnded reports whether the lease's caller neither holds the key nor waits for it.
func (l *Lease) HasEnded() bool { return l.state != Waiting && l.state != Held || l.callerUnlocked }

// notHeld returns the error for a call that needs a held lock. If the lease was lost, the error includes the cause.
func (l *Lease) notHeld() error {
	if l.state == Lost {
		return errs.Causes(errs.ErrNotHeld, l.reason)
	}
	return errs.ErrNotHeld
}

// HeldSince returns when a held lease was acquired.
func (l *Lease) HeldSince() time.Time { return l.Began.Add(l.waited) }

// HasChosenValue reports whether the caller chose the owner value.
func (l *Lease) HasChosenValue() bool { return l.Options.Value != "" }

// seqStep leaves the odd sequence numbers to leases with a chosen owner value. When a grant arrives for a lease that
// is gone, the number is all that is known about it.
const seqStep = 2

// IsChosenValueSeq reports whether a sequence number belongs to a lease with a chosen owner value.
func IsChosenValueSeq(seq uint64) bool { return seq%seqStep == 1 }

// assignSeq gives a new lease its sequence number.
func (table *Table) assignSeq(l *Lease) {
	table.seq += seqStep
	l.Seq = table.seq
	if l.HasChosenValue() {
		l.Seq++
	}
}

// IsInMinHold reports whether the lease, which is about to be released, was held for less than its minimum hold.
func (l *Lease) IsInMinHold() bool {
	until := l.extras().minHoldUntil
	return until != nil && time.Now().Before(*until)
}

// ReleaseStartTime returns the start time to record for a new release: now if the owner value was chosen, otherwise zero.
func (l *Lease) ReleaseStartTime() (now time.Time) {
	if l.HasChosenValue() {
		now = time.Now()
	}
	return now
}

// MinHoldUntil returns until when the key must stay taken. Call it only after IsInMinHold has reported true.
func (l *Lease) MinHoldUntil() time.Time { return *l.extras().minHoldUntil }

// WaiveMinHold lets the key come free with the release, whatever WithMinHold said.
func (l *Lease) WaiveMinHold() { l.setExtras().minHoldUntil = nil }

// MayBeInRedis reports whether Redis may still have the lease, for a release that has been tried since the given time.
// If it was never held, nobody knows when one of its attempts took the key, except that it was before that time.
func (l *Lease) MayBeInRedis(since, now time.Time) bool {
	if l.Token != 0 {
		return now.Before(l.ValidUntil)
	}
	return since.IsZero() || now.Sub(since) < l.TTL
}

// ShouldRetryRelease reports whether a release goes on after an unknown error. That of a call which has failed with such an
// error itself does not.
func (l *Lease) ShouldRetryRelease() bool { return l.Token != 0 || l.caller == nil || l.caller.queued }

// IsReleaseObsolete reports whether a release that was made at the given time has outlived every expiry that the lease may
// have had. A chosen value under the key may be another's from then on.
func (l *Lease) IsReleaseObsolete(since, now time.Time) bool {
	if l.Token != 0 {
		return !now.Before(l.ValidUntil)
	}
	return now.Sub(since) >= l.TTL
}

// An Orphan describes an owner value that Redis may still have, and that no caller wants.
type Orphan struct {
	Key, Value string
	Share      *mode.Sharing // nil: exclusive
	Seq        uint64        // of the lease that it stands for, if any
	TTL        time.Duration // how long its release is retried
	Token      int64         // not 0: the key was held
	Chosen     bool          // a caller chose the value
}

// Attach gives a new lease its driver and its line.
func (l *Lease) Attach(d Driver, ln *Line) { l.Driver, l.Line = d, ln }

// SetLine gives another line to a lease that stands in none.
func (l *Lease) SetLine(ln *Line) { l.Line = ln }

// NewValue gives the lease an owner value of its own.
func (l *Lease) NewValue(secret ownvalue.Secret) { l.Value = secret.Value(l.table.ID, l.Seq) }

// Inherit gives a waiting lease the number and the owner value under which its key has lingered.
func (l *Lease) Inherit(seq uint64, value string) { l.Seq, l.Value = seq, value }

// ForbidReuse keeps later locks from reusing the owner value: another process may have it, or it may last longer.
func (l *Lease) ForbidReuse() { l.reuse |= reuseForbidden }

// IsReusable reports whether a later lock may reuse the owner value.
func (l *Lease) IsReusable() bool { return l.reuse&reuseForbidden == 0 }

// CountLateGrant records a grant that came too late to be of use.
func (l *Lease) CountLateGrant() { l.lateGrants++ }

// LateGrants returns how often CountLateGrant was called.
func (l *Lease) LateGrants() int { return int(l.lateGrants) }

// IsGroup reports whether l is the lease of a group and has no caller of its own.
func (l *Lease) IsGroup() bool { return l.role == roleGroup }

// IsMember reports whether the lease of a group stands for l in Redis.
func (l *Lease) IsMember() bool { return l.role == roleMember || l.role == roleReentry }

// setReason records why the lease is not held.
func (l *Lease) setReason(reason error) {
	l.reason = reason
	if l.extra != nil {
		l.extra.err = nil
	}
}

// Prolong extends the lease after Redis has confirmed the extension.
func (l *Lease) Prolong(validUntil time.Time) {
	if validUntil.After(l.ValidUntil) {
		l.ValidUntil = validUntil
	}
}

// A Lock is one acquisition of a key, or of several: what a caller has, from the call on. What Redis has is its
// Lease, or the lease of its group.
type Lock struct {
	Lease

	verb    string          // the call that made it, for errors
	ctx     context.Context // the caller's; nil once the wait has failed, or the lock was detached
	outcome outcome

	// The rest is guarded by the manager's mutex.
	part            bool  // it is one of several keys: nobody asks why the first attempt did not get it
	deadlockWatched bool  // it is checked for deadlocks now and then
	queued          bool  // it has had to wait its turn
	hasDeadline     bool  // its context has one
	keyAt           int32 // see byKey

	multiKey *multiKey // nil unless it is of several keys
	session  *session  // the session that it was acquired in, or nil
	counters *counters // the statistics of its class
	ctxWatch *ctxWatch // listens to its context while it waits, or nil
}

// IsNone reports whether l is nil, the zero Lock, or a result of None.
func (l *Lock) IsNone() bool { return l == nil || l.table.IsNone() }

// callError returns the reason as an error of the lock's call: always the same one, so that it
// can be compared.
func (l *Lock) callError() error {
	if l.reason == nil {
		return nil
	}
	if l.extras().err == nil {
		l.setExtras().err = l.table.NewError(l.verb, l.Key, l.reason)
	}
	return l.extras().err
}

// atEndOfWait arranges for f to be called when the lock stops waiting.
func (l *Lock) atEndOfWait(f func()) {
	x := l.setExtras()
	if before := x.waitEnded; before != nil {
		x.waitEnded = func() { f(); before() }
	} else {
		x.waitEnded = f
	}
}
