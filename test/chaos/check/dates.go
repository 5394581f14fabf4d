package check

import "github.com/redislock/redislock/test/chaos/aof"

// A date is what the callers' events tell of the time of a step, on CLOCK_MONOTONIC.
type date struct {
	earliest, latest int64
	ahead            int64 // how far the server's clock was ahead at the last grant up to this step
}

// dateByCallers dates the steps of a server whose clock jumps. A value reaches Redis after its call, and is set before
// its caller has the lock. As the steps of all keys have one order, that also bounds the steps in between.
func (r *run) dateByCallers() []date {
	if len(r.Entries) == 0 || len(r.Events) == 0 {
		return nil
	}
	dates := make([]date, r.Entries[len(r.Entries)-1].Step+1)
	for i := range dates {
		dates[i].latest = r.Events[len(r.Events)-1].At // there is nothing later to compare a step with
	}
	ahead := make(map[int]int64) // by step
	for _, key := range r.log.Keys {
		for _, f := range key.Facts {
			o, d := r.ops[f.Value], &dates[f.Step]
			if o == nil {
				continue
			}
			d.earliest = max(d.earliest, o.call.At)
			// Only the first SET counts: a late request may set the value again after the grant.
			if f.Kind != aof.Set || o.granted == nil || len(o.holds) == 0 || o.holds[0].Serial != f.Serial {
				continue
			}
			d.latest = min(d.latest, o.granted.At)
			if len(o.holds) == 1 {
				ahead[f.Step] = r.mono(f.Deadline) - int64(o.ttl) - o.granted.At
			}
		}
	}
	var last date
	for i := range dates {
		last.earliest = max(last.earliest, dates[i].earliest)
		if by, ok := ahead[i]; ok {
			last.ahead = by
		}
		dates[i].earliest, dates[i].ahead = last.earliest, last.ahead
	}
	for i := len(dates) - 2; i >= 0; i-- {
		dates[i].latest = min(dates[i].latest, dates[i+1].latest)
	}
	return dates
}

// expiry returns the last deadline of a hold on CLOCK_MONOTONIC, by the server's clock as it went when that was set.
func (r *run) expiry(hold *aof.Hold) int64 {
	last := hold.Deadlines[len(hold.Deadlines)-1]
	if r.steady() {
		return r.mono(last.At)
	}
	return r.mono(last.At) - r.dates[last.Step].ahead
}
