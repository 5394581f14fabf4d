package notify

import (
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// A holder writes a description to Redis, so that others see its note, token and age: at once if it has a note, and
// otherwise after describeDelay. A lock with a chosen owner value has no id, and so no description.
//
// Invariant: a description is removed when its hold ends, or else expires at most descriptionMargin after the lease.

const (
	describeDelay = 2 * time.Second

	// descriptionMargin is how long a description without a note outlasts the lease, so that few renewals rewrite it.
	descriptionMargin = time.Minute

	// describeRetryDelay is the first delay after Redis has refused to write a description. It doubles with each refusal.
	describeRetryDelay = 250 * time.Millisecond
)

// descriptions tracks the descriptions that this manager has written. It is guarded by the manager's mutex.
type descriptions struct {
	byLease      map[*lock.Lease]*description // keyed by the lease that Redis knows (Lease.InRedis)
	timer        base.Timer                   // runs describeLongHolds
	hashesDenied bool
}

// A description records what was last written to Redis about the holder of a lease.
type description struct {
	value  string // the owner value, which changes with the mode
	key    string // the Redis key of the description
	since  time.Time
	token  int64
	note   map[string]string
	until  time.Time // the description must be rewritten if the lease lasts longer
	inHash bool      // the description is also in the hash protocol.AboutOf
}

// OnHeld publishes the manager's identity, and keeps the lock's description current. It is called once the lock is held
// or waits in the line, and with each extension.
func (nt *Notifier) OnHeld(l *lock.Lease, now time.Time) {
	if nt.Closed() {
		return
	}
	nt.TrackHold(l, now)
	nt.Inspector.Register(l.TTL, now)
	switch d := nt.described.byLease[l]; {
	case l.State() != lock.Held || l.HasChosenValue():
	case d != nil && d.value != l.Value:
		nt.eraseDescription(l)
		nt.describe(l, d.since, l.Token, now)
	case d != nil:
		if l.ValidUntil.After(d.until) {
			nt.describe(l, d.since, d.token, now)
		}
	case len(l.Options.Note) > 0:
		nt.Inspector.Restore(describeDelay, now)
		nt.describe(l, now, l.Token, now)
	default:
		nt.described.timer.Arm(describeDelay)
	}
}

// OnHeldBack describes a lease that has its key while the restart guard keeps its caller waiting, so that nobody takes
// it for a stuck holder. The description gives the end of the pause as the start of the hold, and expires with the lease.
func (nt *Notifier) OnHeldBack(l *lock.Lease, left time.Duration, now time.Time) {
	if nt.Closed() || l.HasChosenValue() || left < time.Second { // a late write could replace the holder's own description
		return
	}
	nt.Inspector.Register(l.TTL, now)
	d := newDescription(l, now.Add(left), 0)
	d.note = map[string]string{"restart guard": "the hold begins after the pause"}
	for _, sender := range nt.senders {
		nt.sendDescription(l, d, sender, describeRetryDelay, now)
	}
}

// describeLongHolds describes the locks that have been held for describeDelay, unless more than maxWatchedLocks are held.
func (nt *Notifier) describeLongHolds() {
	if nt.Closed() || nt.HeldCount() > maxWatchedLocks {
		return
	}
	now := time.Now()
	for l := range nt.AllHeld {
		switch {
		case l.CallerUnlocked() || l.HasChosenValue() || nt.described.byLease[l.InRedis()] != nil:
		case now.Sub(l.HeldSince()) < describeDelay:
			nt.described.timer.Arm(describeDelay / 2)
		default:
			nt.Inspector.Restore(now.Sub(l.HeldSince()), now) // the hold may be stuck, so its manager must have a name
			nt.describe(l.InRedis(), l.HeldSince(), l.Token, now)
		}
	}
}

func newDescription(l *lock.Lease, since time.Time, token int64) *description {
	d := &description{value: l.Value, key: protocol.DescriptionOf(l.Key, ""), since: since, token: token, note: l.Options.Note, until: l.ValidUntil}
	if l.IsShared() {
		d.key = protocol.DescriptionOf(l.Key, ownvalue.ID(l.Value))
	}
	return d
}

// describe writes the description of a held lease to all servers.
func (nt *Notifier) describe(l *lock.Lease, since time.Time, token int64, now time.Time) {
	d := newDescription(l, since, token)
	if len(l.Options.Note) == 0 {
		d.until = d.until.Add(descriptionMargin)
	} else {
		d.inHash = !l.IsShared() && !nt.described.hashesDenied
	}
	if nt.described.byLease == nil {
		nt.described.byLease = make(map[*lock.Lease]*description)
	}
	nt.described.byLease[l] = d
	for _, sender := range nt.senders {
		nt.sendDescription(l, d, sender, describeRetryDelay, now)
	}
}

// sendDescription writes a description to one server. If the server refuses, as it does while the key's slot migrates,
// the write is retried after pause, unless the description has been replaced. After any other failure, the next extension
// retries.
func (nt *Notifier) sendDescription(l *lock.Lease, d *description, sender *calls.Sender, pause time.Duration, now time.Time) {
	record := protocol.Record{Token: d.token, Owner: nt.Inspector.Identity().Owner, Note: d.note}
	spare := descriptionMargin
	if len(record.Note) > 0 {
		spare = 0
	}
	args := []any{d.value, ownvalue.ID(d.value), sharerMember(l), now.Sub(d.since).Milliseconds(), spare.Milliseconds(), record.Description()}
	if d.inHash {
		args = append(args, record.Args()...)
	}
	c := calls.Script("describe.lua", []any{l.Key, d.key, protocol.KeysOf(l.Key).Sharers, protocol.AboutOf(l.Key)}, args...)
	c.Done = func(reply any, err error) {
		switch {
		case reply == int64(2):
			nt.described.hashesDenied, d.inHash = true, false
		case err == nil:
		case protocol.IsDenied(err):
			d.until = d.until.Add(descriptionMargin)
		case protocol.IsErrorReply(err):
			nt.AfterOrAtRest(pause, func() {
				if !nt.Closed() && nt.described.byLease[l] == d && l.Value == d.value {
					nt.sendDescription(l, d, sender, 2*pause, time.Now())
				}
			})
		case len(nt.sources) == 1: // retry at the next extension; a quorum relies on its other nodes
			d.until = time.Time{}
		}
	}
	sender.Send(c)
}

// sharerMember returns the entry of a lease in the set of sharers, or "" if it is exclusive.
func sharerMember(l *lock.Lease) string {
	if !l.IsShared() {
		return ""
	}
	return fmt.Sprint(l.Share().Weight, ":", l.Value)
}

// eraseDescription forgets the description of a lease, and removes it from Redis unless the key is left to another process.
func (nt *Notifier) eraseDescription(l *lock.Lease) {
	d := nt.described.byLease[l]
	if d == nil {
		return
	}
	delete(nt.described.byLease, l)
	if len(nt.described.byLease) == 0 {
		nt.described.byLease = nil // frees the memory, as Go maps never shrink
	}
	if l.Detached {
		return
	}
	keys := []any{l.Key, d.key}
	if d.inHash && !l.IsForLeader() { // a leader removes its record itself, and notifies its followers
		keys = append(keys, protocol.AboutOf(l.Key))
	}
	for _, sender := range nt.senders {
		sender.Send(calls.Script("erase.lua", keys, ownvalue.ID(d.value)))
	}
}
