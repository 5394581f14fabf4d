package queue

import (
	"errors"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// What follows from the release of a lock, and what is released that nobody here waits for. The caller of
// everything here holds the mutex.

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
			For: l.RestUntil().Sub(o.Sent), Grants: ln.slot.grants, Member: member,
		}.Append(args, have)
	}
	return protocol.Release{
		Keys: ln.scriptKeys(), Value: l.valueArg, Manager: manager, Grants: ln.slot.grants,
		Member: member, Foreign: o.spares(o.Sent), Kind: l.Kind(),
	}.Append(args, have)
}

func (*releases) tryAgain(_ *Keeper, o *op, err error, now time.Time) bool {
	o.keeps = false
	if o.Attempts < o.ReleaseAttempts() {
		return true
	}
	o.lock.AnswerUnlock(err) // it may take long, and Unlock must not
	return o.lock.MayBeLeased(o.Since, now)
}

func (*releases) complete(m *Keeper, o *op, _ *shard, err error, now time.Time) {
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
func (m *Keeper) released(o *op, err error, now time.Time) {
	l := o.lock
	ln := l.line.slot.lines[l.Key]
	var r protocol.ReleaseReply
	switch {
	case err != nil && o.keeps && !protocol.IsDenied(err):
		o.keeps = false
		m.submit(o)
		return
	case err != nil:
	case o.simple:
		if r.Freed, err = protocol.DecodeFree(o.Cmd.Val(), o.place); err == nil && !r.Freed {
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
			o.keeps, o.Uncertain = false, true // until now it was his
			m.submit(o)
			return
		}
	default:
		r, err = protocol.DecodeRelease(o.Cmd.Val())
	}
	if err != nil && protocol.IsDenied(err) && !o.plain {
		m.releasePlainly(o)
		return
	}
	switch {
	case err != nil:
		l.AnswerUnlock(err)
		if m.Ended != nil && l.Token == 0 {
			break // all has been said
		}
		if m.Closed && m.CloseErr == nil {
			m.CloseErr = err
		}
		m.Warn("release failed, the lease has to run out",
			"key", l.Key, "owner", ownvalue.ID(l.Value), "error", err)
	case !r.Released && l.Token != 0 && errors.Is(l.Reason(), fault.ErrReleased) && !o.Uncertain:
		// Not so after an attempt whose answer was lost: that one may have
		// released it.
		l.AnswerUnlock(fault.Causes(fault.ErrNotHeld, fault.ErrLost, fault.ErrTakenAway))
		l.ReportFoundLost()
		m.Warn("lock was lost before it was released",
			"key", l.Key, "owner", ownvalue.ID(l.Value), "token", l.Token)
	}
	if r.Foreign && l.Token == 0 {
		m.leftBehind(l)
	} else {
		m.forget(l)
	}

	if r.Handed {
		next := m.tickets[r.Seq]
		switch {
		case next == nil:
			m.giveBack(protocol.Grant{Seq: r.Seq, Key: l.Key, Value: r.Value})
		case m.hasCrossed(next, r.Server): // it has had to join again since
		case m.Opts.Replicas > 0, !next.isOf(next.line.slot):
			m.heardGrant(next)
			m.confirm(next)
		default:
			m.heardGrant(next)
			m.granted(next, r.Token, o.Sent.Add(next.TTL-clock.Drift(next.TTL)), now)
			next.wasGranted(o.Sent, r.Server)
		}
	}
	// An answer that was lost may have held a grant; and a key that is free
	// although somebody stands in line says that the queue was lost.
	if ln != nil && !m.Closed && (o.Uncertain || r.Freed && ln.firstInQueue() != nil) {
		m.look(ln)
	}
}

// giveBack releases a grant that nobody here waits for any more. Of a chosen value it
// may be a message that came twice, and the key another's by now.
func (m *Keeper) giveBack(g protocol.Grant) {
	if lock.IsChosen(g.Seq) {
		m.Warn("a grant that nobody waits for has to run out", "key", g.Key, "owner", ownvalue.ID(g.Value))
		return
	}
	m.LogLater(slog.LevelDebug, "giving back a grant that nobody waits for", []any{"key", g.Key, "owner", ownvalue.ID(g.Value)})
	x := m.orphan(g.Key, g.Value)
	if g.Kind != "" {
		x.Amend().Share = &mode.Sharing{Kind: g.Kind}
	}
	m.submit(&op{kind: opRelease, lock: x})
}

// orphan stands for a lock that is gone, or never was, to clean up after it.
func (m *Keeper) orphan(key, value string) *ticket {
	return newLine(key, m.slotOf(key)).issue(m.Orphan(key, value))
}

// orphanOf stands for a lock and for its place in the line.
func (m *Keeper) orphanOf(l *ticket) *ticket {
	x := m.orphan(l.Key, l.Value)
	x.Seq, x.TTL, x.joined = l.Seq, l.TTL, true
	if l.IsShared() {
		x.Amend().Share = l.Options.Share
	}
	return x
}
