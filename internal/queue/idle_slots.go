package queue

import "time"

// A manager that keeps locking new keys in a cluster ends up using all 16,384 slots. So it forgets the slots in which
// nobody waits. A lease may still use a forgotten slot for its key names, but must find the key's line with currentLine.

const (
	// keptSlots is how many slots there may be before idle ones are forgotten, so that a few busy keys cost no allocations.
	keptSlots = 64

	// sweepEvery is how often idle slots are forgotten, while there are more than keptSlots.
	sweepEvery = time.Second
)

// sweepSlotsSoon schedules a sweep of the idle slots, if there are too many slots.
func (be *Backend) sweepSlotsSoon() {
	if len(be.slots) > keptSlots && !be.Closed() {
		be.slotSweep.Arm(sweepEvery)
	}
}

// leaveIdleSlot unsubscribes from a slot in which nobody waits. At a congested server it leaves a few slots to a later sweep,
// which saves this request for now, and two more if another waiter comes.
func (be *Backend) leaveIdleSlot(sl *slot) {
	if sl.ready && sl.lag().IsCongested() && len(sl.subscribedOn.events.slots) <= keptSlots && !be.Closed() {
		be.slotSweep.Arm(sweepEvery)
		return
	}
	be.unlisten(sl)
}

func (be *Backend) sweepSlots() {
	kept := make(map[uint16]*slot) // a map never shrinks
	for number, sl := range be.slots {
		if len(sl.lines) == 0 {
			be.topology.idle(be, sl)
		}
		sl.forgotten = len(sl.lines) == 0 && sl.subscribedOn == nil
		if !sl.forgotten {
			kept[number] = sl
		}
	}
	be.slots = kept
	be.sweepSlotsSoon()
}

// currentLine returns the current line of the ticket's key, or nil. The ticket's own line may have been dropped.
func (t *ticket) currentLine() *line {
	sl := t.line.slot
	if sl.forgotten {
		sl = sl.backend.slots[sl.number]
	}
	if sl == nil {
		return nil
	}
	return sl.lines[t.Key]
}
