package check

import (
	"cmp"
	"slices"
	"time"
)

// checkGuard counts the holders beside which another caller was granted the key. With the restart guard there may be
// none, whatever Redis has lost.
func checkGuard(r *run) {
	const guarantee, checker = "G22", "restart guard"
	for _, key := range r.keys {
		granted := slices.DeleteFunc(slices.Clone(r.byKey[key]), func(o *op) bool {
			return o.granted == nil || o.protectedUntil() <= o.granted.At
		})
		slices.SortStableFunc(granted, func(a, b *op) int { return cmp.Compare(a.granted.At, b.granted.At) })
		if r.Guarded {
			r.examined(guarantee, checker, len(granted))
		}
		for i := 1; i < len(granted); i++ {
			holder, next := granted[i-1], granted[i]
			early := holder.protectedUntil() - next.granted.At
			if early <= 0 {
				continue
			}
			if r.report.Overlaps++; r.Guarded {
				r.violation(guarantee, checker, key, []string{holder.name, next.name},
					"%s was granted %s before the end of the lock of %s", next.name, milliseconds(early), holder.name)
			}
		}
	}
}

// protectedUntil returns the end of the caller's belief; or its ValidUntil, if it was told that the key is gone before it
// let go. The end of a lease is signalled a few ms early, and its holder may then release the key.
func (o *op) protectedUntil() int64 {
	if o.wasLost() && o.done.At < o.lastValid()-int64(10*time.Millisecond) && (o.unlock == nil || o.done.At < o.unlock.At) {
		return o.lastValid()
	}
	return o.believesUntil()
}
