package notify

import (
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// A holder describes itself in Redis, so that others see its note, its token and its age: at once if it has a note, and
// otherwise once it has held the lock for longHold. A lock with a chosen owner value has no id to be described by.
//
// Invariant: a description is removed when its hold ends, or else expires at most spareTime after the lease.

const (
	longHold = 2 * time.Second

	// spareTime is by how much a description without a note outlasts the lease, so that few renewals rewrite it.
	spareTime = time.Minute

	// describeAgain is the first pause after Redis has refused to write a description. It doubles with each refusal.
	describeAgain = 250 * time.Millisecond
)

// descriptions is guarded by the manager's mutex.
type descriptions struct {
	of           map[*lock.Lease]*description // by the lease that Redis knows
	timer        *time.Timer                  // runs describeLongHolds
	scheduled    bool
	hashesDenied bool
}

// A description is what was last sent for a lease.
type description struct {
	value  string // the owner value, which changes with the mode
	key    string // where it is in Redis
	since  time.Time
	token  int64
	until  time.Time // the latest end of the lease that it covers
	inHash bool      // the holder's record has it too
}

// Present publishes the manager's identity, and keeps the lock's description current. It is called once the lock is held
// or waits in the line, and with each extension.
func (w *Notifier) Present(t *lock.Lease, now time.Time) {
	if w.Closed() {
		return
	}
	w.Attend(t, now)
	w.Inspector.Register(t.TTL, now)
	switch d := w.described.of[t]; {
	case t.State() != lock.Held || t.HasChosenValue():
	case d != nil && d.value != t.Value:
		w.erase(t)
		w.describe(t, d.since, t.Token, now)
	case d != nil:
		if t.ValidUntil.After(d.until) {
			w.describe(t, d.since, d.token, now)
		}
	case len(t.Options.Note) > 0:
		w.describe(t, now, t.Token, now)
	default:
		w.describeIn(longHold)
	}
}

// describeIn schedules describeLongHolds, unless it is scheduled. That is all that a short hold costs.
func (w *Notifier) describeIn(wait time.Duration) {
	switch all := &w.described; {
	case all.scheduled:
	case all.timer == nil:
		all.scheduled, all.timer = true, w.Mu.After(wait, w.describeLongHolds)
	default:
		all.scheduled = true
		all.timer.Reset(wait)
	}
}

// describeLongHolds describes the locks that have been held for longHold, unless there are too many to go through.
func (w *Notifier) describeLongHolds() {
	w.described.scheduled = false
	if w.Closed() || w.Holding() > maxWatched {
		return
	}
	now := time.Now()
	for t := range w.AllHeld {
		switch {
		case t.IsLeft() || t.HasChosenValue() || w.described.of[t.InRedis()] != nil:
		case now.Sub(t.HeldSince()) < longHold:
			w.describeIn(longHold / 2)
		default:
			w.describe(t.InRedis(), t.HeldSince(), t.Token, now)
		}
	}
}

// describe writes the description of a held lease to all servers.
func (w *Notifier) describe(t *lock.Lease, since time.Time, token int64, now time.Time) {
	d := &description{value: t.Value, key: protocol.DescriptionOf(t.Key, ""), since: since, token: token, until: t.ValidUntil}
	if t.IsShared() {
		d.key = protocol.DescriptionOf(t.Key, ownvalue.ID(t.Value))
	}
	if len(t.Options.Note) == 0 {
		d.until = d.until.Add(spareTime)
	} else {
		d.inHash = !t.IsShared() && !w.described.hashesDenied
	}
	if w.described.of == nil {
		w.described.of = make(map[*lock.Lease]*description)
	}
	w.described.of[t] = d
	for _, r := range w.Inspector.Runners() {
		w.sendDescription(t, d, r, describeAgain, now)
	}
}

// sendDescription writes to one server. If that refuses, as it does while the key's slot migrates, it tries again after
// the pause, unless the description has been replaced by then. After any other failure, the next extension tries.
func (w *Notifier) sendDescription(t *lock.Lease, d *description, r *inspect.Runner, pause time.Duration, now time.Time) {
	record := protocol.Record{Token: d.token, Owner: w.Inspector.Identity().Owner, Note: t.Options.Note}
	spare := spareTime
	if len(record.Note) > 0 {
		spare = 0
	}
	args := []any{d.value, ownvalue.ID(d.value), sharerMember(t), now.Sub(d.since).Milliseconds(), spare.Milliseconds(), record.Description()}
	if d.inHash {
		args = append(args, record.Args()...)
	}
	e := inspect.Script("describe.lua", []any{t.Key, d.key, protocol.KeysOf(t.Key).Sharers, protocol.AboutOf(t.Key)}, args...)
	e.Done = func(reply any, err error) {
		switch {
		case reply == int64(2):
			w.described.hashesDenied, d.inHash = true, false
		case err == nil:
		case protocol.IsDenied(err):
			d.until = d.until.Add(spareTime)
		case protocol.IsAnswer(err):
			w.Mu.After(pause, func() {
				if !w.Closed() && w.described.of[t] == d && t.Value == d.value {
					w.sendDescription(t, d, r, 2*pause, time.Now())
				}
			})
		case len(w.sources) == 1: // a quorum has other nodes
			d.until = time.Time{}
		}
	}
	r.Send(e)
}

// sharerMember returns the entry of a lease in the set of sharers, or "" if it is exclusive.
func sharerMember(t *lock.Lease) string {
	if !t.IsShared() {
		return ""
	}
	return fmt.Sprint(t.Share().Weight, ":", t.Value)
}

// erase forgets the description of a lease, and removes it from Redis unless the key is left to another process.
func (w *Notifier) erase(t *lock.Lease) {
	d := w.described.of[t]
	if d == nil {
		return
	}
	if delete(w.described.of, t); len(w.described.of) == 0 {
		w.described.of = nil // a map never shrinks
	}
	if t.Detached {
		return
	}
	keys := []any{t.Key, d.key}
	if d.inHash && !t.IsCandidate() { // a leader removes its record itself, and tells its followers
		keys = append(keys, protocol.AboutOf(t.Key))
	}
	for _, r := range w.Inspector.Runners() {
		r.Send(inspect.Script("erase.lua", keys, ownvalue.ID(d.value)))
	}
}
