package lock

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// Contended returns a channel that is closed when somebody else waits for the key while this lock holds it: so that a
// holder who could go on for long lets others have their turn.
func (l *Lock) Contended() <-chan struct{} {
	if l.isNone() {
		return nil
	}
	m := l.manager
	m.mu.Lock()
	defer m.exit()
	if l.extras().contended == nil {
		l.setExtras().contended = make(chan struct{})
		if !l.ended() && !m.closed {
			m.attendTo(l)
		}
	}
	return l.extras().contended
}

// How the holder gets to know: whoever waits has the managers of the holders told, once he has stood in line
// for a moment. So a line that moves costs nothing. Those who stood in line before are found by
// asking: as the lock is acquired, or as somebody wants to know.

// attendTo has a lock know when somebody waits for one of its keys. The caller holds m.mu, as for
// all here.
func (m *Manager) attendTo(l *Lock) {
	n := &m.notices
	if n.wanted == nil {
		n.wanted = make(map[string][]*Lock)
	}
	keys := []string{l.key}
	if l.bundle != nil {
		keys = l.bundle.keys
	}
	for _, key := range keys {
		n.wanted[key] = append(n.wanted[key], l)
	}
	w := &watcher{lock: l, end: func(error) { n.forget(l, keys) }}
	w.add()
	m.listenToOthers()
	for _, key := range keys {
		if part := l.of(key); part != nil && part.state == held {
			m.askWhoWaits(part)
		}
	}
}

func (n *notices) forget(l *Lock, keys []string) {
	for _, key := range keys {
		n.wanted[key] = slices.DeleteFunc(n.wanted[key], func(other *Lock) bool { return other == l })
		if len(n.wanted[key]) == 0 {
			delete(n.wanted, key)
		}
	}
}

// askWhoWaits finds out whether somebody stands in line behind a lock that is held.
func (m *Manager) askWhoWaits(l *Lock) {
	if l.isFollowed() {
		m.isContended(l)
		return
	}
	if !m.terms.grants { // there is no line in Redis: others have rung, and will again
		if l.line.first != nil {
			m.isContended(l)
		}
		return
	}
	for _, r := range m.desk.Runners() {
		r.Send(&inspect.Errand{Args: []any{"zrange", protocol.QueueOf(l.key), 0, 1}, Done: func(reply any, _ error) {
			members, _ := reply.([]any)
			// A late request may have put the holder himself there.
			if slices.ContainsFunc(members, func(member any) bool { return member != l.inRedis().member() }) {
				m.isContended(l)
			}
		}})
	}
}

// wantedBy takes in that somebody waits for a key.
func (m queueKeeper) wantedBy(w protocol.Wanted) {
	m.cutShort(w.Key)
	for _, l := range slices.Clone(m.notices.wanted[w.Key]) {
		if part := l.of(w.Key); part != nil && slices.Contains(w.Locks, part.inRedis().seq) {
			m.isContended(part)
		}
	}
}

// isContended tells those who want to know it of a lock, or of one of several keys that it is
// part of.
func (m *Manager) isContended(part *Lock) {
	if part.state != held {
		return
	}
	if part.extras().contended == nil {
		part.setExtras().contended = noLockEnded // for who asks later
	}
	for _, l := range slices.Clone(m.notices.wanted[part.key]) {
		if l.of(part.key) != part {
			continue
		}
		m.notices.forget(l, []string{part.key})
		if !closed(l.extras().contended) {
			close(l.extras().contended)
		}
	}
}

func closed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A bell is by what the holder of a line's key is told that somebody waits here.
type bell struct {
	at     time.Time // when it is to be rung; zero: it is not
	rung   time.Time // when it was last
	holder string    // who had the key then, as far as was known

	note map[string]string // what the holder said of himself when it was rung, for the observers
	asOf time.Time         // when that was
}

// noteOf returns the note of a lock that the given one has waited for; nil if none is known.
func (b *bell) noteOf(l *Lock) map[string]string {
	if b == nil || b.asOf.Before(l.began) {
		return nil
	}
	return b.note
}

// ringAgain is how long after that the same holder is told once more: the message may be lost, and
// others may have come.
const ringAgain = time.Second

// ringFor has the holder told that a lock waits for its turn, if it still does after a moment.
func (m *Manager) ringFor(l *Lock, now time.Time) {
	ln := l.line
	if l.try || l.ended() {
		return
	}
	if ln.bell == nil {
		ln.bell = new(bell)
	}
	if holder := ln.seen().holder; l.inRedis().joined && holder != ln.bell.holder && ownvalue.Lingers(holder) {
		m.ringAt(ln, now, now) // perhaps nobody has the lock
		return
	}
	if !ln.bell.at.IsZero() {
		return
	}
	at := now.Add(quiet)
	if again := ln.bell.rung.Add(ringAgain); ln.bell.holder == ln.seen().holder && again.After(at) {
		at = again
	}
	m.ringAt(ln, at, now)
}

// ringAt sets when the bell of a line is rung.
func (m *Manager) ringAt(ln *line, at, now time.Time) {
	if ln.bell.at.IsZero() {
		m.notices.bells = append(m.notices.bells, ln)
	}
	ln.bell.at = at
	m.ringBy(at, now)
}

func (m *Manager) ringBy(at, now time.Time) {
	n := &m.notices
	switch {
	case !n.ringAt.IsZero() && !at.Before(n.ringAt):
		return
	case n.ringing == nil:
		n.ringing = time.AfterFunc(at.Sub(now), m.ring)
	default:
		n.ringing.Reset(at.Sub(now))
	}
	n.ringAt = at
}

// ring tells the holders of all keys for which somebody has waited for a moment.
func (m *Manager) ring() {
	m.mu.Lock()
	defer m.exit()
	n, now := &m.notices, time.Now()
	n.ringAt = time.Time{}
	if m.closed {
		return
	}
	var next time.Time
	n.bells = slices.DeleteFunc(n.bells, func(ln *line) bool {
		b := ln.bell
		if ln.length == 0 || ln.slot.lines[ln.key] != ln {
			b.at = time.Time{}
			return true
		}
		if b.at.After(now) {
			if next.IsZero() || b.at.Before(next) {
				next = b.at
			}
			return false
		}
		b.at, b.rung, b.holder = time.Time{}, now, ln.seen().holder
		if manager, _, ok := ownvalue.Parse(b.holder); ok {
			m.desk.Acquaint(map[string]bool{manager: true}, func() {}) // those whose context ends ask nobody: see refuse
		}
		k, waits := protocol.KeysOf(ln.key), ""
		if !m.terms.grants {
			waits = ln.first.value
		}
		keys := []any{ln.key, k.Sharers, k.Queue}
		if m.observation != nil {
			keys = append(keys, protocol.AboutOf(ln.key))
		}
		for _, r := range m.desk.Runners() {
			e := inspect.Call("ring.lua", keys, protocol.NoticeChannel, waits)
			e.Done = func(reply any, _ error) {
				if holder, r := protocol.DecodeRung(reply); holder != "" && r.ID == ownvalue.ID(holder) {
					b.note, b.asOf = r.Note, now
				}
			}
			r.Send(e)
		}
		return true
	})
	if !next.IsZero() {
		m.ringBy(next, now)
	}
}
