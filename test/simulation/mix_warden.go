package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// A warden watches one server of a mix. Unlike truth it knows nothing of the scripts, only of what is stored.
type warden struct {
	mix    *mix
	server *server
}

func (*warden) isAsked([]string)                 {}
func (*warden) swallows()                        {}
func (*warden) doubt([]string)                   {}
func (*warden) placed([]string, any) func()      { return nil }
func (*warden) begin(*call)                      {}
func (*warden) running(*call)                    {}
func (*warden) wasPutBack(_, _ string)           {}
func (*warden) hasLeft(_, _ string, how removal) {}

func (w *warden) publishes(text string) {
	if strings.HasPrefix(text, "aged ") {
		w.mix.story.aged++
	}
}

// subscribes learns the id of a manager from the name of its channel.
func (w *warden) subscribes(p *process, channel string, _ bool) {
	if p.id == "" && (strings.HasPrefix(channel, grantChannel) || strings.HasPrefix(channel, "redislock:notice:")) {
		p.id = channel[strings.LastIndexByte(channel, ':')+1:]
		w.mix.story.call(p.id, "manager-"+p.name)
	}
}

func (w *warden) wasSet(key, value string, expires int64, _ bool) {
	m := w.mix
	if isMarker(key) {
		m.marked(key)
	}
	if isSideKey(key) {
		return
	}
	if expires == 0 {
		m.story.violation("left behind: %s is set without a time to live", key)
	}
	w.stores(key, value, true)
	m.setAt[key], m.grants[value] = m.now(), append(m.grants[value], m.now())
	m.endVacancy(key)
	w.wasProlonged(key, value, expires)
}

// endVacancy notes that a key is no longer free.
func (m *mix) endVacancy(key string) {
	for _, v := range m.vacancies {
		if v.key == key {
			v.until = min(v.until, m.now())
		}
	}
}

// stores notes the value of a lock key, or "" for none, and that a command has removed the one before.
func (w *warden) stores(key, value string, byCommand bool) {
	m, at := w.mix, storedKey{key: key}
	if m.topology == inQuorum {
		at.node = w.server.number
	}
	if before := m.stored[at]; before != "" && before != value && byCommand {
		m.removals[before] = append(m.removals[before], m.now())
	}
	m.stored[at] = value
}

// hasJoined notes the admission of a sharer, whose member is weight:value.
func (w *warden) hasJoined(key, member string) {
	if _, value, ok := strings.Cut(member, ":"); ok && strings.HasPrefix(key, "redislock:sharers:") {
		w.mix.grants[value] = append(w.mix.grants[value], w.mix.now())
	}
}

// wasProlonged has a lock key go soon after its lease, even if nobody asks for it.
func (w *warden) wasProlonged(key, _ string, expires int64) {
	if s := w.server; !isSideKey(key) {
		s.net.at(s.when(expires)+upTo(s.lag, time.Second), func() { s.store.get(key) })
	}
}

func (w *warden) wasRemoved(key, value string, how removal, expires int64) {
	m := w.mix
	if !isSideKey(key) {
		w.stores(key, "", how != expired)
	}
	if isSideKey(key) || m.topology == inQuorum { // one node does not say whether a key is taken
		return
	}
	at := m.now()
	if how == expired {
		at = w.server.when(expires)
		// A replica or a snapshot may bring back a key that has expired already, and has had other values since.
		if !slices.ContainsFunc(m.lapses, func(l lapse) bool { return l.key == key && l.value == value && l.at == at }) {
			m.lapses = append(m.lapses, lapse{key, value, m.setAt[key], at})
		}
	}
	m.vacancies = append(m.vacancies, &vacancy{key, at, never})
}

// end checks that the limit of the semaphore stays as it was last set. A request that the network has delayed may
// change it late, but none may be sent once a later call has succeeded.
func (w *warden) end(c *call) {
	m := w.mix
	if len(m.limitCalls) == 0 {
		return
	}
	limit := m.storedLimit()
	if limit == m.limit {
		return
	}
	m.limit, m.limitsHeld = limit, append(m.limitsHeld, limitHeld{m.now(), limit})
	i := slices.IndexFunc(m.limitCalls, func(l *limitCall) bool { return l.limit == limit })
	if i < 0 || c.script != "limit" {
		m.story.violation("limit: %s %s makes it %d, which is not what SetLimit has asked for", c.name, c.script, limit)
		return
	}
	for _, later := range m.limitCalls {
		if later.err == nil && later.called > m.limitCalls[i].answered && later.answered < c.sent {
			m.story.violation("limit: %d is sent at %s, after its call has returned and %d was set", limit, seconds(c.sent), later.limit)
		}
	}
}

// storedLimit returns what SetLimit has left in Redis, or 0.
func (m *mix) storedLimit() int64 {
	key := protocol.KeysOf(m.prefix + poolKey).Sharers
	for _, s := range m.masters {
		if e := s.store.get(key); e != nil {
			return int64(-e.scores["limit"])
		}
	}
	return 0
}

// mayStay reports whether a key may be there for good: a limit, a marker of the guard, or a fence that a claim has
// created and whose manager has reached the server no more.
func mayStay(key string, e *entry) bool {
	return e.scores["limit"] != 0 || isMarker(key) || strings.HasPrefix(key, fenceKey)
}
