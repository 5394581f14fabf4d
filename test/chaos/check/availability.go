package check

import (
	"math"
	"slices"
	"time"

	"github.com/redislock/redislock/test/chaos/history"
)

const (
	// recovery is how long a master, or a majority, must have been reachable before tries have to succeed.
	recovery = 8 * time.Second

	// maxStalled is how long the machine may stand still during a round of tries, or within stallWindow before the loss
	// of a lock, for these still to be judged.
	maxStalled  = time.Second
	stallWindow = 2 * time.Second

	// minStall is the shortest stall that counts. A busy machine has shorter ones all the time, and votes outlast them.
	minStall = 250 * time.Millisecond
)

// Availability checks the events of keys that are either held with renewals, or only tried for. A master, or a majority,
// counts as reachable except during the Outage events.
func Availability(in Input) Report {
	r := newRun(in)
	var outages intervals
	r.pauses = intervals{} // a process that is stopped notes that as a stall too
	for _, e := range r.Events {
		switch {
		case e.Kind == history.Outage:
			outages.add(e.At-e.Took, e.At)
		case e.Kind == history.Stall && e.Took >= int64(minStall):
			r.pauses.add(e.At-e.Took, e.At)
		}
	}
	outages.sort()
	r.pauses.sort()
	for _, key := range r.keys {
		if ops := r.byKey[key]; ops[0].try {
			r.checkRound(ops, &outages)
		} else {
			r.checkKept(ops, &outages)
		}
	}
	return r.report
}

// checkKept: a renewed lock is not lost unless outages took half of its last TTL, or the machine stood still.
func (r *run) checkKept(ops []*op, outages *intervals) {
	const guarantee, checker = "G5", "renewed locks are kept"
	for _, o := range ops {
		if o.granted == nil {
			continue
		}
		r.examined(guarantee, checker, 1)
		if !o.wasLost() {
			continue
		}
		from := o.done.At - int64(o.ttl)
		excused := outages.overlap(from, o.done.At) > int64(o.ttl/2)
		for at := from; at < o.done.At; at += int64(stallWindow / 4) {
			excused = excused || r.pauses.overlap(at, at+int64(stallWindow)) > int64(maxStalled)
		}
		if !excused {
			r.violation(guarantee, checker, o.key, []string{o.name}, "%s was lost after %s: %s", o.name, milliseconds(o.done.At-o.granted.At), o.done.Err)
		}
	}
}

// checkRound: of the tries for a free key one wins, and a try that is told that the key is taken overlaps with a winner.
func (r *run) checkRound(ops []*op, outages *intervals) {
	const guarantee = "G5"
	from, to := ops[0].call.At, int64(0)
	var names []string
	for _, o := range ops {
		_, end := o.waits()
		to, names = max(to, end), append(names, o.name)
	}
	if outages.overlap(from-int64(recovery), to) > 0 || r.pauses.overlap(from, to) > int64(maxStalled) {
		return
	}
	r.examined(guarantee, "one try wins", 1)
	if !slices.ContainsFunc(ops, func(o *op) bool { return o.failed == nil }) {
		r.violation(guarantee, "one try wins", ops[0].key, names, "all %d tries failed, the first with: %s", len(ops), ops[0].failed.Err)
	}
	for _, o := range ops {
		if o.failed == nil || !is(o.failed, "taken") {
			continue
		}
		r.examined(guarantee, "taken has a holder", 1)
		if !slices.ContainsFunc(ops, func(holder *op) bool {
			released := int64(math.MaxInt64)
			if holder.unlocked != nil && holder.unlocked.Err == "" {
				released = holder.unlocked.At
			}
			return holder.granted != nil && holder.call.At <= o.failed.At && o.call.At <= released
		}) {
			r.violation(guarantee, "taken has a holder", o.key, []string{o.name}, "%s was told that the key is taken, and nobody held it", o.name)
		}
	}
}
