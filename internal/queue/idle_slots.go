package queue

import "time"

// A manager that locks ever new keys in a cluster comes to use all 16,384 slots. So it forgets the slots in which nobody
// waits. A lease may still refer to such a record, for the slot's names; what changes is found by openLine.

const (
	// keptSlots is how many slots are kept although they are idle, so that a few busy keys cost no new records.
	keptSlots = 64

	// sweepEvery is how often the idle slots are forgotten, while there are more.
	sweepEvery = time.Second
)

// sweepSlotsSoon is called when a slot was added.
func (be *Backend) sweepSlotsSoon() {
	if len(be.slots) > keptSlots && !be.sweeping && !be.Closed() {
		be.sweeping = true
		be.Mu.After(sweepEvery, be.sweepSlots)
	}
}

func (be *Backend) sweepSlots() {
	kept := make(map[uint16]*slot) // a map never shrinks
	for number, sl := range be.slots {
		if sl.forgotten = len(sl.lines) == 0 && sl.at == nil; !sl.forgotten {
			kept[number] = sl
		}
	}
	be.slots, be.sweeping = kept, false
	be.sweepSlotsSoon()
}

// openLine returns the line in which callers wait for the ticket's key now, or nil. The ticket's own may have ended.
func (t *ticket) openLine() *line {
	sl := t.line.slot
	if sl.forgotten {
		if sl = sl.backend.slots[sl.number]; sl == nil {
			return nil
		}
	}
	return sl.lines[t.Key]
}
