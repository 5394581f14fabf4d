package lock

import (
	"errors"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// What follows from the release of a lock, and what is released that nobody here waits for. The caller of
// everything here holds m.mu.

var opRelease kind = &releases{} // release.lua, or free.lua where nobody is known to wait, or rest.lua, or linger.lua

type releases struct{}

func (*releases) room(o *op) int {
	if o.simple { // its part of a call of free.lua
		return 3
	}
	return 14
}

func (*releases) command(o *op, args []any, manager any, have *protocol.Loaded) []any {
	l, ln, member := o.lock, o.lock.line, any("")
	if o.keeps {
		return o.askToKeep(args, have)
	}
	if l.joined {
		member = l.member()
	}
	if o.rests {
		return protocol.Rest{
			Key: ln.lockArg, Queue: ln.queueArg(), Value: l.valueArg, Resting: l.restingValue(),
			For: l.extras().restUntil.Sub(o.sent), Grants: ln.slot.grants, Member: member,
		}.Append(args, have)
	}
	return protocol.Release{
		Keys: ln.scriptKeys(), Value: l.valueArg, Manager: manager, Grants: ln.slot.grants,
		Member: member, Foreign: o.spares(o.sent), Kind: l.kind(),
	}.Append(args, have)
}

func (*releases) tryAgain(_ *Manager, o *op, err error, now time.Time) bool {
	o.keeps = false
	if o.attempts < o.releaseAttempts() {
		return true
	}
	o.lock.confirmed(err) // it may take long, and Unlock must not
	return o.mayBeLeased(now)
}

func (*releases) complete(m *Manager, o *op, _ *shard, err error, now time.Time) {
	m.released(o, err, now)
}

// appendFree appends the call of free.lua for several locks.
func appendFree(args []any, ops []*op, have *protocol.Loaded) []any {
	args = protocol.Free{N: len(ops)}.Append(args, have)
	for _, o := range ops {
		args = append(args, o.lock.line.lockArg)
	}
	for _, o := range ops {
		args = append(args, o.lock.line.queueArg())
	}
	for _, o := range ops {
		args = append(args, o.lock.valueArg)
	}
	return args
}

// released takes in the answer of release.lua, or of free.lua.
func (m *Manager) released(o *op, err error, now time.Time) {
	l := o.lock
	ln := l.line.slot.lines[l.key]
	var r protocol.ReleaseReply
	switch {
	case err != nil && o.keeps && !protocol.IsDenied(err):
		o.keeps = false
		m.submit(o)
		return
	case err != nil:
	case o.simple:
		if r.Freed, err = protocol.DecodeFree(o.cmd.Val(), o.place); err == nil && !r.Freed {
			o.simple = false
			m.submit(o)
			return
		}
		r.Released = r.Freed
	case o.rests:
		r.Released, err = m.rested(o)
	case o.keeps:
		var stays bool
		if r.Released, stays, err = m.mayStay(o, now); r.Released && !stays || err != nil {
			o.keeps, o.uncertain = false, true // until now it was his
			m.submit(o)
			return
		}
	default:
		r, err = protocol.DecodeRelease(o.cmd.Val())
	}
	if err != nil && protocol.IsDenied(err) && !o.plain {
		m.releasePlainly(o)
		return
	}
	switch {
	case err != nil:
		l.confirmed(err)
		if m.ended != nil && l.token == 0 {
			break // all has been said
		}
		if m.closed && m.closeErr == nil {
			m.closeErr = err
		}
		m.warn("release failed, the lease has to run out",
			"key", l.key, "owner", ownvalue.ID(l.value), "error", err)
	case !r.Released && l.token != 0 && errors.Is(l.reason, ErrReleased) && !o.uncertain:
		// Not so after an attempt whose answer was lost: that one may have
		// released it.
		l.confirmed(causes(ErrNotHeld, ErrLost, errTakenAway))
		m.reportFoundLost(l)
		m.warn("lock was lost before it was released",
			"key", l.key, "owner", ownvalue.ID(l.value), "token", l.token)
	}
	if r.Foreign && l.token == 0 {
		m.leftBehind(l)
	} else {
		m.forget(l)
	}

	if r.Handed {
		next := m.tickets[r.Seq]
		switch {
		case next == nil:
			m.giveBack(protocol.Grant{Seq: r.Seq, Key: l.key, Value: r.Value})
		case m.hasCrossed(next, r.Server): // it has had to join again since
		case m.opts.Replicas > 0, !next.isOf(next.line.slot):
			m.heardGrant(next)
			m.confirm(next)
		default:
			m.heardGrant(next)
			m.granted(next, r.Token, o.sent.Add(next.ttl-clock.Drift(next.ttl)), now)
			next.wasGranted(o.sent, r.Server)
		}
	}
	// An answer that was lost may have held a grant; and a key that is free
	// although somebody stands in line says that the queue was lost.
	if ln != nil && !m.closed && (o.uncertain || r.Freed && ln.joined() != nil) {
		m.look(ln)
	}
}

// giveBack releases a grant that nobody here waits for any more. Of a chosen value it
// may be a message that came twice, and the key another's by now.
func (m *Manager) giveBack(g protocol.Grant) {
	if isChosen(g.Seq) {
		m.warn("a grant that nobody waits for has to run out", "key", g.Key, "owner", ownvalue.ID(g.Value))
		return
	}
	m.logLater(slog.LevelDebug, "giving back a grant that nobody waits for", []any{"key", g.Key, "owner", ownvalue.ID(g.Value)})
	x := m.ghost(g.Key, g.Value)
	if g.Kind != "" {
		x.amend().Share = &Sharing{kind: g.Kind}
	}
	m.submit(&op{kind: opRelease, lock: x})
}

// ghost stands for a lock that is gone, or never was, to clean up after it.
func (m *Manager) ghost(key, value string) *Lock {
	return &Lock{
		manager: m, key: key, line: newLine(key, m.slotOf(key)), options: &noOptions,
		value: value, valueArg: value, state: leaving, heapAt: -1,
	}
}

// ghostOf stands for a lock and for its place in the line.
func (m *Manager) ghostOf(l *Lock) *Lock {
	x := m.ghost(l.key, l.value)
	x.seq, x.ttl, x.joined = l.seq, l.ttl, true
	if l.isShared() {
		x.amend().Share = l.options.Share
	}
	return x
}
