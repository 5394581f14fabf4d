package lock

import (
	"maps"
	"slices"
	"time"
)

// A Group is a set of locks that share one lease, so Redis sees one place in the line and one expiry. There are three
// kinds: readers that arrived one after another while no request could be sent for their key; a lock and its re-entries
// (see WithReentry); and callers that hold the lease in turn (see LocalHandover). In the last two, the lease belongs to
// the first lock, which is called the host. A Group is guarded by the manager's mutex.
//
// Invariants:
//   - Redis keeps the lease as long as there are members. The last one to leave releases it.
//   - Grouped readers were adjacent in the line, no request had been sent for any of them, and no reader joins later.
//     So none of them overtakes a writer.
//   - Grouped readers request the same TTL and are granted at the same moment. So the shared lease ends when each
//     member's own lease would.
//
// Each member's own expiry is kept only in memory. If the process dies, the latest of them applies.
type Group struct {
	Lease         *Lease        // the shared lease, which Redis knows
	LocalHandover LocalHandover // nil if the members hold the key at the same time
	Members       []*Lease      // the members that wait or hold
	last          *Lease        // the member that left last
	renewedFor    *Lease        // the re-entry whose WithAutoRenew renews the lease; nil if none does, or if all members do

	lostMembers  int  // how many members are Lost and not unlocked yet
	lossReported bool // the last holders were told of a loss, so the release reports none

	extends map[chan error]*Lease // the member that each pending extension is for
}

// A LocalHandover passes the lease of a group from one member to the next in memory. A Backend may implement it.
type LocalHandover interface {
	Token() int64         // returns the fencing token of the current holder
	IsCallInFlight() bool // reports whether the handover's request to Redis is in flight
	Left(l *Lease)        // is called when a caller no longer holds or waits
	Dissolve()            // puts the waiting members back into the line

	// Forming returns a channel that is closed when the handover's first request is answered, and the longest time that
	// this should take. The channel is nil if the request was already answered, or if somebody holds the lock.
	Forming() (<-chan struct{}, time.Duration)
}

// NewGroup returns an empty group of readers. Its lease is a copy of first, a waiting reader.
func NewGroup(first *Lease) *Group {
	l := &Lease{
		table: first.table, Key: first.Key, Options: first.Options, Value: first.Value, TTL: first.TTL,
		Seq: first.Seq, Began: first.Began, role: roleGroup, renews: first.renews,
	}
	l.Group = &Group{Lease: l}
	return l.Group
}

// Add appends a lease to the group's members.
func (g *Group) Add(l *Lease) { g.add(l, roleMember) }

func (g *Group) add(l *Lease, as role) {
	l.role, l.Group, l.groupAt = as, g, int32(len(g.Members))
	g.Members = append(g.Members, l)
}

// Dismiss removes a waiting member, which continues as an ordinary waiter.
func (g *Group) Dismiss(l *Lease) {
	g.removeInOrder(l)
	l.role, l.Group, l.groupAt = roleSingle, nil, 0
}

// InRedis returns the lease that Redis knows: the group's if l is a member, otherwise l itself.
func (l *Lease) InRedis() *Lease {
	if l.Group == nil {
		return l
	}
	return l.Group.Lease
}

// Members returns the members of the group whose lease is l, or nil for any other lease. The slice is a copy, so
// members may leave during a loop over it.
func (l *Lease) Members() []*Lease {
	if l.role != roleGroup && l.role != roleHost {
		return nil
	}
	return slices.Clone(l.Group.Members)
}

func (g *Group) removeInOrder(l *Lease) {
	i := int(l.groupAt)
	g.Members = slices.Delete(g.Members, i, i+1)
	for ; i < len(g.Members); i++ {
		g.Members[i].groupAt = int32(i)
	}
	l.groupAt = -1
}

// copyToMembers copies the owner value, fencing token and mode of a group's lease to its members.
func (l *Lease) copyToMembers() {
	for _, member := range l.Members() {
		member.Value, member.Token = l.Value, l.Token
		member.setShare(l.Share())
	}
}

// trackExtension records which member requested an extension of the group's lease, because the extra time applies only
// to that member.
func (g *Group) trackExtension(answer chan error, l *Lease) {
	if g.extends == nil {
		g.extends = make(map[chan error]*Lease)
	}
	g.extends[answer] = l
}

// extensionRequester returns the lease that requested an extension; for a renewal, that is l itself. It is called once,
// when the reply arrives.
func (l *Lease) extensionRequester(ext Extension) *Lease {
	if l.Group == nil || ext.IsRenewal {
		return l
	}
	requester := l.Group.extends[ext.Answer]
	if requester == nil {
		return l
	}
	delete(l.Group.extends, ext.Answer)
	return requester
}

// applyExtension prolongs l, and those members of its group to which the extension applies. In a group of readers,
// what one session requests does not apply to the others.
func (l *Lease) applyExtension(requester *Lease, validUntil time.Time) {
	l.Prolong(validUntil)
	for _, member := range l.Members() {
		switch {
		case member.state != Held:
		case l.Group.hasHost() || member == requester:
			member.Prolong(validUntil)
		case requester == l: // a renewal, which counts for each reader only up to its own MaxHold
			member.Prolong(l.table.notAfter(validUntil, l.Group.renewalEnd(member, l.table.offset(validUntil))))
		case requester.InSession() && requester.caller.session == member.caller.session:
			member.Prolong(validUntil)
		}
	}
}

// HasHandoverCallInFlight reports whether l is the lease of a local handover that has a request in flight.
func (l *Lease) HasHandoverCallInFlight() bool {
	return l.role == roleHost && l.Group.LocalHandover != nil && l.Group.LocalHandover.IsCallInFlight()
}

// HasLocalSuccessor reports whether a local waiter gets the key next.
func (l *Lease) HasLocalSuccessor() bool {
	g := l.Group
	return g != nil && g.LocalHandover != nil &&
		slices.ContainsFunc(g.Members, func(other *Lease) bool { return other.state == Waiting && !other.IsReentry() })
}

// IsHandoverMember reports whether the lease was taken out of the line to get the key by local handover.
func (l *Lease) IsHandoverMember() bool { return l.IsMember() && l.Group.LocalHandover != nil }

// Held returns how many members hold the lock. In a local handover, that is at most one member and its re-entries.
func (g *Group) Held() (n int) {
	for _, l := range g.Members {
		if l.state == Held {
			n++
		}
	}
	return n
}

// Position returns a waiter's position among the local waiters, from 1. It stops counting at limit+1.
func (l *Lease) Position(limit int) int {
	if l.Try {
		return 0
	}
	if l.IsHandoverMember() {
		return int(l.groupAt) + 1 - l.Group.Held()
	}
	n := 1
	for before := l.InRedis().prev; before != nil && n <= limit; before = before.prev {
		n++
	}
	return n
}

// LeaveLocalHandover dissolves the holder's local handover, if any, so that the holder keeps the key to itself.
func (l *Lease) LeaveLocalHandover() {
	if g := l.Group; g != nil && g.LocalHandover != nil && l.state != Waiting {
		g.LocalHandover.Dissolve()
	}
}

// hasHost reports whether the group's lease has a caller of its own, besides the members.
func (g *Group) hasHost() bool { return g.Lease.role == roleHost }

// hostRemains reports whether the group has a host whose caller has not unlocked yet.
func (g *Group) hostRemains() bool { return g.hasHost() && !g.Lease.callerUnlocked }

// TakeGroupValue gives a member the owner value of its group's lease.
func (l *Lease) TakeGroupValue() { l.Value = l.Group.Lease.Value }

// BeginLocalHandover initializes g as a local handover that begins with holder's lease.
func (g *Group) BeginLocalHandover(holder *Lease, h LocalHandover) {
	*g = Group{Lease: holder, LocalHandover: h}
	holder.role, holder.Group = roleHost, g
}

// hasMembers reports whether l is the host of a group that has members, or may get some from a request in flight.
func (l *Lease) hasMembers() bool {
	return l.role == roleHost && (len(l.Group.Members) > 0 || l.HasHandoverCallInFlight())
}

// hasOtherLocks reports whether other locks share the same lease in Redis.
func (l *Lease) hasOtherLocks() bool {
	g := l.Group
	if g == nil || len(g.Members) == 0 {
		return false
	}
	return len(g.Members) > 1 || g.hostRemains()
}

// renewalEnd returns until when renewals of a reader group's lease apply to a member: the latest MaxHold of the member
// and of its session's locks in the group, or the end of the group's top-up. It returns 0 if there is neither.
//
// A session may have very many readers. So if the member's own MaxHold ends later than enough, that end is returned.
func (g *Group) renewalEnd(member *Lease, enough time.Duration) time.Duration {
	end := max(member.renewedUntil(), g.Lease.topUpEnd())
	if end > enough || !member.InSession() {
		return end
	}
	s := member.caller.session
	for _, l := range slices.AppendSeq(slices.Clip(s.heldOn(member.Key)), maps.Keys(member.table.reentries)) {
		if l.session == s && l.Group == g {
			end = max(end, l.renewedUntil())
		}
	}
	return end
}
