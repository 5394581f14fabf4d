package protocol

import "time"

// minHoldPrefix begins the value of a released key that stays taken for its minimum hold (see rest.lua).
const minHoldPrefix = "M."

// MinHoldValue returns the value of a key in its minimum hold after the named acquisition. The name must be unique.
func MinHoldValue(acquisition string) string { return minHoldPrefix + acquisition }

// minHoldGrace is how long a key stays taken after its minimum hold if nobody hands it over. The manager's release
// arrives a round trip late and must still find the key, so that nobody gets ahead of the waiters.
const minHoldGrace = 100 * time.Millisecond

// MinHold calls rest.lua, which keeps a released key taken until its minimum hold is over.
type MinHold struct {
	Key, Queue         any
	Value, Placeholder any
	For                time.Duration
	Grants, Member     any // as for Release
}

func (c MinHold) Append(args []any, loaded *Loaded) []any {
	rest := max(c.For+time.Millisecond-1, time.Millisecond) // rounded up
	return append(restScript.appendCall(args, loaded), 2, c.Key, c.Queue, c.Value, c.Placeholder,
		rest.Milliseconds(), minHoldGrace.Milliseconds(), c.Grants, c.Member)
}
