package lock

import (
	"slices"
	"time"
)

// A Group is a group of this manager's readers that came to a key one after another while nothing could be sent for it.
// They ask for the key together: however many they are, Redis sees one lease, with one place in the line and one
// expiry.
//
// Invariants:
//   - The members stood next to each other in the line, and no request had been sent for any of them. No member joins
//     later. So none of them passes a writer.
//   - They ask for the same thing and get it at the same moment. So the shared lease ends when each member's would.
//   - Redis keeps the lease as long as there are members. The last one to leave releases it.
//
// The members' own expiries are kept here. If a process dies, the longest of them counts.
//
// A lease that was re-entered is the host of a group: see WithReentry. So is a lease that its caller hands over to
// others, which hold it one after another: see LocalHandover. A Group is guarded by the manager's mutex.
type Group struct {
	Lease         *Lease        // what Redis has
	LocalHandover LocalHandover // nil: the members have the key together
	Members       []*Lease      // the members that wait or hold
	last          *Lease        // the member that left last
	renewedFor    *Lease        // the re-entry for which the lease is renewed; nil if it is for none, or for all

	lostMembers  int  // how many members are Lost and were not unlocked yet
	lossReported bool // the lease was lost, and its holders know that

	extends map[chan error]*Lease // the member that each pending extension is for
}

// A LocalHandover hands the lease of a group from one member to the next. A Backend that can do so without asking Redis
// implements it.
type LocalHandover interface {
	Token() int64         // returns the fencing token of the member whose turn it is
	IsCallInFlight() bool // reports whether Redis is being asked who follows
	Left(l *Lease)        // is told that a caller neither holds nor waits any more
	Dissolve()            // puts the waiting members back into the line

	// Forming returns a channel that is closed when Redis has first said who follows, and how long that should take at
	// most. The channel is nil if Redis has answered, or if somebody holds the lock.
	Forming() (<-chan struct{}, time.Duration)
}

// NewGroup returns a group without members. Its lease is modeled on first, a waiting reader.
func NewGroup(first *Lease) *Group {
	l := &Lease{
		table: first.table, Key: first.Key, Options: first.Options, Value: first.Value, TTL: first.TTL,
		Seq: first.Seq, Began: first.Began, role: roleGroup, renews: first.renews,
	}
	l.Group = &Group{Lease: l}
	return l.Group
}

// Add makes a lease the last member.
func (g *Group) Add(l *Lease) { g.add(l, roleMember) }

func (g *Group) add(l *Lease, as role) {
	l.role, l.Group, l.groupAt = as, g, int32(len(g.Members))
	g.Members = append(g.Members, l)
}

// Dismiss removes a waiting member, which then goes on alone.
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

// removeInOrder takes a member out, and leaves the others in their order.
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

// trackExtension records which member an extension of the group's lease is for: a member does not get the time that another one
// asked for.
func (g *Group) trackExtension(answer chan error, l *Lease) {
	if g.extends == nil {
		g.extends = make(map[chan error]*Lease)
	}
	g.extends[answer] = l
}

// extensionRequester returns the lease that asked for an extension; for a renewal, that is l itself. It is called once, when the
// answer arrives.
func (l *Lease) extensionRequester(ext Extension) *Lease {
	if l.Group == nil || ext.IsRenewal {
		return l
	}
	asker := l.Group.extends[ext.Answer]
	if asker == nil {
		return l
	}
	delete(l.Group.extends, ext.Answer)
	return asker
}

// applyExtension extends the lease of l and of the members that the extension applies to.
func (l *Lease) applyExtension(asker *Lease, validUntil time.Time) {
	l.Prolong(validUntil)
	if asker != l && !l.Group.hasHost() {
		asker.Prolong(validUntil)
		return
	}
	for _, member := range l.Members() {
		if member.state == Held && l.Group.isRenewedFor(member) {
			member.Prolong(validUntil)
		}
	}
}

// IsCallInFlight reports whether l is the lease of a local handover that is asking Redis which waiters follow.
func (l *Lease) HasHandoverCallInFlight() bool {
	return l.role == roleHost && l.Group.LocalHandover != nil && l.Group.LocalHandover.IsCallInFlight()
}

// HasLocalSuccessor reports whether a local waiter gets the key next.
func (l *Lease) HasLocalSuccessor() bool {
	g := l.Group
	return g != nil && g.LocalHandover != nil && slices.ContainsFunc(g.Members, func(other *Lease) bool { return other.state == Waiting && !other.IsReentry() })
}

// IsHandoverMember reports whether the lease was taken out of the line to get the key by local handover.
func (l *Lease) IsHandoverMember() bool { return l.IsMember() && l.Group.LocalHandover != nil }

// Held returns how many members hold the lock. In a local handover that is at most one, and its re-entries.
func (g *Group) Held() (n int) {
	for _, l := range g.Members {
		if l.state == Held {
			n++
		}
	}
	return n
}

// Position returns the position of a waiter among the local waiters. It stops counting along the line at most+1.
func (l *Lease) Position(most int) int {
	if l.Try {
		return 0
	}
	if l.IsHandoverMember() {
		return int(l.groupAt) + 1 - l.Group.Held()
	}
	n := 1
	for before := l.InRedis().prev; before != nil && n <= most; before = before.prev {
		n++
	}
	return n
}

// LeaveLocalHandover lets a holder go on with the key alone.
func (l *Lease) LeaveLocalHandover() {
	if g := l.Group; g != nil && g.LocalHandover != nil && l.state != Waiting {
		g.LocalHandover.Dissolve()
	}
}

// hasHost reports whether the lease has a caller of its own, besides the members.
func (g *Group) hasHost() bool { return g.Lease.role == roleHost }

// TakeGroupValue gives a member the owner value of its group's lease.
func (l *Lease) TakeGroupValue() { l.Value = l.Group.Lease.Value }

// BeginLocalHandover makes an empty group that of a holder, whose lease h hands on.
func (g *Group) BeginLocalHandover(holder *Lease, h LocalHandover) {
	*g = Group{Lease: holder, LocalHandover: h}
	holder.role, holder.Group = roleHost, g
}

// hasMembers reports whether l is the host of a group that has members, or is asking Redis who follows.
func (l *Lease) hasMembers() bool {
	return l.role == roleHost && (len(l.Group.Members) > 0 || l.HasHandoverCallInFlight())
}

// hasOtherLocks reports whether other locks share the same lease in Redis.
func (l *Lease) hasOtherLocks() bool {
	g := l.Group
	return g != nil && (len(g.Members) > 1 || len(g.Members) == 1 && g.hasHost() && !g.Lease.callerUnlocked)
}

// isRenewedFor reports whether a renewal counts for a member. One that a re-entry has asked for does not count for
// the readers of other sessions that merely came at the same time.
func (g *Group) isRenewedFor(lease *Lease) bool {
	if g.hasHost() || lease.renews {
		return true
	}
	if !lease.InSession() {
		return false
	}
	s := lease.caller.session
	renews := func(l *Lock) bool { return l.session == s && l.Group == g && l.Options.Renew }
	for reentry := range lease.table.reentries {
		if renews(reentry) {
			return true
		}
	}
	return slices.ContainsFunc(s.heldOn(lease.Key), renews)
}
