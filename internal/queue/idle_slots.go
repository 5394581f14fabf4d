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

func (be *Backend) sweepSlots() {
	kept := make(map[uint16]*slot) // a map never shrinks
	for number, sl := range be.slots {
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
