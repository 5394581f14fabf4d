// Package sharers follows, step by step, the state in Redis of a key that readers, writers and permit holders compete
// for, and checks it against the library's guarantees.
//
// A step is a command or a script, whose changes take effect together. So only the state that a script leaves is
// checked, not how the script gets there.
package sharers

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// A State is what Redis has of one lock key. The sets are those of internal/protocol/lua/sharing.lua
// and handover.lua. It is not changed once a Ledger has been told of it.
type State struct {
	Value   string             // of the lock key; empty: none
	Ends    int64              // when that expires, by the server's clock in ms
	Sharers map[string]float64 // who hold it together, and what else is kept with them
	Queue   map[string]float64 // who wait
}

// A Step is what has led to a state.
type Step struct {
	Number   int   // for people
	From, To int64 // when it was: not before and not after, by the server's clock in ms
	Lost     bool  // a fault has removed what was there
	Unsure   bool  // whoever joins has never learned its place, as the reply was lost

	Leaves string // the queue member of a waiter that the request takes out of the line, if that is known

	Claims float64 // the place that the request claims for its waiter, if that is known
}

// What the Ledger asks of the owners of values.
type Owners interface {
	// Name returns which acquisition a value is of: one has another value for each mode, and for
	// each attempt at a key. It is empty if nobody knows the value.
	Name(value string) string

	// Kept describes the violation if a lease ended early although its owner had not given it up. It considers only the
	// owner, and returns "" if nothing is wrong.
	Kept(name string, step Step) string

	// Hears reports whether a waiter is certain to receive its grant.
	Hears(name string) bool
}

// A Hold is a lease, of a writer or of a sharer.
type Hold struct {
	Name, Value string
	Mode        uint8 // 1: alone, 2: reader, 3: permits
	Weight      int64
	Ends        int64 // by the server's clock, in ms
	Since       Step
	Until       *Step // when Redis had it no more, be it over or not; nil: it has it still
}

// A Ledger is the history of a key.
type Ledger struct {
	Owners Owners
	Broken func(guarantee, text string, names ...string) // is told what is wrong

	Holds  []*Hold // all that there were
	Grants int     // how many were let in
	Free   int64   // when the last lease ended, by the server's clock in ms

	state   State
	holds   map[string]*Hold // by value: those that the key has now
	names   map[string]string
	places  map[string]*place          // by queue member
	byValue map[string]*place          // and by owner value
	latest  map[protocol.Member]*place // and by waiter: see waiterOf
	joined  int
	over    map[string]bool // phases that have ended
	lapsed  bool            // the key came free without a handover: by itself, by a fault, or as no waiter could be told
}

// A place in the line is set by the first join. A waiter that has had its turn has no place any more, unless it missed
// the grant and comes back to the very same place. It may do so although a late request has given it another meanwhile.
type place struct {
	former *place // the place that the same waiter had before, or nil
	number int
	score  float64
	served bool
	lost   bool // Redis has forgotten it, so only the waiter can know it
}

// at returns the place with the given score among p and those before it, or nil.
func (p *place) at(score float64) *place {
	for p != nil && p.score != score {
		p = p.former
	}
	return p
}

// last is the place of who has none.
const last = 1 << 62

func isPhase(value string) bool {
	return strings.HasPrefix(value, "S.") || strings.HasPrefix(value, "P.")
}

// leases returns who holds the key, by value, with the ends of their leases. A challenge is nobody's lease.
func (s *State) leases() map[string]Hold {
	found := make(map[string]Hold)
	if !isPhase(s.Value) {
		if s.Value != "" && !ownvalue.IsChallenge(s.Value) {
			found[s.Value] = Hold{Value: s.Value, Mode: 1, Weight: 1, Ends: s.Ends}
		}
		return found
	}
	if _, current := s.Sharers[s.Value]; !current {
		return found
	}
	mode := uint8(2)
	if s.Value[0] == 'P' {
		mode = 3
	}
	for member, ends := range s.Sharers {
		if weight, value, ok := strings.Cut(member, ":"); ok && ends > 0 && !ownvalue.IsChallenge(value) {
			h := Hold{Value: value, Mode: mode, Ends: int64(ends)}
			fmt.Sscan(weight, &h.Weight)
			found[value] = h
		}
	}
	return found
}

// Challenge returns the value of the challenge that keeps the waiters from the key, and its end, or "".
func (s *State) Challenge() (value string, ends int64) {
	if ownvalue.IsChallenge(s.Value) {
		return s.Value, s.Ends
	}
	if _, current := s.Sharers[s.Value]; current {
		for member, ends := range s.Sharers {
			if _, value, _ := strings.Cut(member, ":"); ownvalue.IsChallenge(value) {
				return value, int64(ends)
			}
		}
	}
	return "", 0
}

// limit returns how many permits there are.
func (s *State) limit() int64 {
	for _, name := range []string{"limit", "declared"} {
		if n, ok := s.Sharers[name]; ok {
			return int64(-n)
		}
	}
	return 0
}

// Has returns who holds the key now under a name: by one value, or by another that is about to go.
func (l *Ledger) Has(name string) (found []*Hold) {
	for _, h := range l.holds {
		if h.Name == name {
			found = append(found, h)
		}
	}
	return found
}

// Held reports whether a lease runs at that time, by the server's clock in ms.
func (l *Ledger) Held(now int64) bool {
	for _, h := range l.holds {
		if h.Ends > now {
			return true
		}
	}
	return false
}

// Step takes in what has become of the key.
func (l *Ledger) Step(after State, step Step) {
	if l.holds == nil {
		l.holds, l.names = make(map[string]*Hold), make(map[string]string)
		l.places, l.byValue, l.over = make(map[string]*place), make(map[string]*place), make(map[string]bool)
		l.latest = make(map[protocol.Member]*place)
	}
	before, joinedBefore := l.state, l.joined
	l.line(before, after, step)
	now := after.leases()
	var gone, come []*Hold
	for _, value := range slices.Sorted(maps.Keys(l.holds)) {
		h := l.holds[value]
		next, still := now[value]
		if !still {
			gone = append(gone, h)
			delete(l.holds, value)
			continue
		}
		if next.Ends < h.Ends {
			l.broken("G14", "the lease of %s is cut by %d ms", []string{h.Name}, h.Name, h.Ends-next.Ends)
		}
		h.Ends = next.Ends
	}
	for _, value := range slices.Sorted(maps.Keys(now)) {
		if l.holds[value] == nil {
			h := now[value]
			h.Name, h.Since = l.name(value), step
			l.holds[value] = &h
			l.Holds = append(l.Holds, &h)
			come = append(come, &h)
		}
	}
	l.keptExpired(before, after, gone, step)
	come, released := l.ended(before, gone, come, step)
	if challenge, _ := before.Challenge(); challenge != "" && before.Ends < step.To {
		l.lapsed = true // the key has expired with a challenge in it, which is nobody's hold
	}
	l.let(after, come, step, joinedBefore)
	if before.Value != after.Value && isPhase(before.Value) {
		l.over[before.Value] = true
	}
	if l.over[after.Value] {
		l.broken("G14", "the phase %s is there again", nil, after.Value)
	}
	l.lasts(after, step)
	left := len(come) == 0 && isPhase(after.Value) && l.someLeft(before, after)
	if challenge, _ := after.Challenge(); challenge == "" && (released || left) {
		l.servedAll(after, step, released)
	}
	if released && after.Value == "" && len(after.Queue) > 0 && !l.anyHears(after) {
		l.lapsed = true
	}
	l.state = after
}

// keptExpired checks that a waiter that gives up removes no sharer, as the expired ones show whom to challenge.
func (l *Ledger) keptExpired(before, after State, gone []*Hold, step Step) {
	if _, stood := before.Queue[step.Leaves]; !stood || len(gone) == 0 || !isPhase(after.Value) {
		return
	}
	m, _ := protocol.ParseMember(step.Leaves)
	if name := l.name(m.Value); !slices.ContainsFunc(gone, func(h *Hold) bool { return h.Name == name }) {
		l.broken("G4", "%s gives up, and removes the sharer %s", []string{name, gone[0].Name}, name, gone[0].Name)
	}
}

// anyHears reports whether one of the waiters is certain to receive a grant.
func (l *Ledger) anyHears(s State) bool {
	for member := range s.Queue {
		if m, _ := protocol.ParseMember(member); l.Owners.Hears(l.name(m.Value)) {
			return true
		}
	}
	return false
}

func (l *Ledger) broken(guarantee, format string, names []string, args ...any) {
	l.Broken(guarantee, fmt.Sprintf(format, args...), names...)
}

func (l *Ledger) name(value string) string {
	if name := l.names[value]; name != "" {
		return name
	}
	return l.Owners.Name(value)
}

// line gives those places who join.
func (l *Ledger) line(before, after State, step Step) {
	if step.Lost {
		for member, p := range l.places {
			_, stays := after.Queue[member]
			p.lost = !stays
		}
	}
	var joined []string
	for member, score := range after.Queue {
		p := l.places[member]
		if own := l.latest[waiterOf(member)].at(score); own != nil && own != p {
			p = &place{number: own.number, score: score}
			l.setPlace(member, p)
		}
		if _, there := before.Queue[member]; !there {
			if p == nil || p.score != score && (p.served || p.lost && step.Unsure) {
				joined = append(joined, member)
			} else {
				p.lost = false
			}
		}
	}
	slices.SortFunc(joined, func(a, b string) int { return cmp.Compare(after.Queue[a], after.Queue[b]) })
	for _, member := range joined {
		l.joined++
		l.setPlace(member, &place{number: l.joined, score: after.Queue[member]})
	}
}

// waiterOf names the waiter of a queue member. It stays the same when a conversion changes the kind and the owner value.
func waiterOf(member string) protocol.Member {
	m, _ := protocol.ParseMember(member)
	return protocol.Member{Manager: m.Manager, Seq: m.Seq}
}

func (l *Ledger) setPlace(member string, p *place) {
	p.former = l.latest[waiterOf(member)]
	l.places[member], l.latest[waiterOf(member)] = p, p
	if m, ok := protocol.ParseMember(member); ok {
		l.byValue[m.Value] = p
	}
}

// ended checks that leases end only by expiry or at their owners' request. It returns the new holders that did not just
// hold the key in another mode or as a reader of another value, and reports whether any holder gave up its hold.
func (l *Ledger) ended(before State, gone, come []*Hold, step Step) ([]*Hold, bool) {
	released := false
	for _, h := range gone {
		h.Until = &step
		l.Free = max(l.Free, min(h.Ends, step.From))
		changed := slices.IndexFunc(come, func(c *Hold) bool {
			return (c.Mode != h.Mode || c.Mode == 2 && c.Ends == h.Ends) && !waits(before, c.Value) && (c.Name == h.Name || c.Name == "")
		})
		switch {
		case changed >= 0:
			c := come[changed]
			c.Name = h.Name
			l.names[c.Value] = h.Name
			come = slices.Delete(slices.Clone(come), changed, changed+1)
			released = released || c.Mode != 1 && c.Mode != h.Mode
		case step.Lost:
			l.lapsed = true
		case h.Ends < step.To:
			l.lapsed = true
		default:
			released, l.lapsed = true, false
			if why := l.Owners.Kept(h.Name, step); why != "" && !l.isSurplus(h) {
				others := []string{h.Name}
				for _, c := range come {
					others = append(others, c.Name)
				}
				l.broken("G14", "%s lost the key %d ms before its lease was over, %s", others, h.Name, h.Ends-step.To, why)
			}
		}
	}
	return come, released
}

// isSurplus reports whether a hold came beside an earlier one of the same acquisition, which lasts. A late request under
// a former owner value makes such a hold, and its manager rightly releases it.
func (l *Ledger) isSurplus(h *Hold) bool {
	for _, other := range l.holds {
		if other.Name == h.Name && other.Since.From < h.Since.From {
			return true
		}
	}
	return false
}

func waits(s State, value string) bool {
	for member := range s.Queue {
		if m, ok := protocol.ParseMember(member); ok && m.Value == value {
			return true
		}
	}
	return false
}

// let checks that those who get in fit, and that it is their turn. joinedBefore is the last place before this step.
func (l *Ledger) let(after State, come []*Hold, step Step, joinedBefore int) {
	if len(come) == 0 {
		return
	}
	l.Grants += len(come)
	taken := int64(0)
	var names []string
	for _, h := range l.holds {
		if h.Mode == 3 && h.Ends > step.To {
			taken += h.Weight
			names = append(names, h.Name)
		}
	}
	if most := after.limit(); taken > most {
		l.broken("G15", "%d permits are taken of %d", names, taken, most)
	}
	latest, behind := 0, ""
	for _, h := range come {
		at := last
		// A waiter that missed its grant comes back to its place, and may get in at once.
		if p := l.byValue[h.Value]; p != nil {
			at, p.served = cmp.Or(p.at(step.Claims), p).number, true
		}
		// A newcomer may take a key by SET NX that has come free without a handover.
		if at == last && h.Mode == 1 && l.lapsed {
			continue
		}
		if at > latest {
			latest, behind = at, h.Name
		}
	}
	if latest == last { // the script that lets a newcomer in may put the next callers into the line
		latest = joinedBefore + 1
	}
	for member := range after.Queue {
		m, _ := protocol.ParseMember(member)
		name := l.name(m.Value)
		if l.places[member].number < latest && l.Owners.Hears(name) {
			l.broken("G2", "%s got in before %s, who joined the line earlier", []string{behind, name}, behind, name)
		}
	}
	l.lapsed = false
}

// lasts checks that who takes the key by SET NX cannot come beside a sharer.
func (l *Ledger) lasts(after State, step Step) {
	for _, h := range l.holds {
		if h.Mode != 1 && h.Ends > max(after.Ends+1, step.To) {
			l.broken("G14", "the key ends %d ms before the lease of %s", []string{h.Name}, h.Ends-after.Ends, h.Name)
		}
	}
}

func (l *Ledger) someLeft(before, after State) bool {
	for member := range before.Queue {
		if _, there := after.Queue[member]; !there {
			return true
		}
	}
	return false
}

// servedAll checks that the first waiter in line could not be let in. This must hold after each release, and after
// somebody has left the line. Then a writer may be left to its own look, which comes as the last lease is over, and so is
// the room of expired sharers, which a waiter that gives up must not remove.
func (l *Ledger) servedAll(after State, step Step, released bool) {
	first := ""
	for member := range after.Queue {
		if first == "" || l.places[member].number < l.places[first].number {
			first = member
		}
	}
	m, ok := protocol.ParseMember(first)
	name := l.name(m.Value)
	if !ok || !l.Owners.Hears(name) {
		return
	}
	mode, weight := m.ModeAndWeight()
	if mode == 1 && !released {
		return
	}
	taken := int64(0)
	for _, h := range l.holds {
		if h.Ends >= step.From || !released {
			if h.Mode != mode || mode == 1 {
				return
			}
			taken += h.Weight
		}
	}
	if mode == 3 && taken+weight > after.limit() && len(l.holds) > 0 {
		return
	}
	l.broken("G3", "%s stands first in the line and is not let in, though it fits (step %d)", []string{name}, name, step.Number)
}
