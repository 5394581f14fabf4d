package protocol

import "time"

// restingValues is the prefix of the value of a resting key (see rest.lua). The remainder names the acquisition that
// has ended.
const restingValues = "M."

// RestingValue returns the value of a key that rests after the named acquisition. The name must be unique.
func RestingValue(acquisition string) string { return restingValues + acquisition }

// restGrace is how long a key stays taken after its rest if nobody hands it over. The manager's release arrives a round
// trip late and must still find the key, so that nobody gets ahead of the waiters.
const restGrace = 100 * time.Millisecond

// Rest calls rest.lua.
type Rest struct {
	Key, Queue     any
	Value, Resting any
	For            time.Duration
	Grants, Member any // as for Release
}

func (c Rest) Append(args []any, have *Loaded) []any {
	rest := max(c.For+time.Millisecond-1, time.Millisecond) // rounded up
	return append(restScript.appendCall(args, have), 2, c.Key, c.Queue, c.Value, c.Resting,
		rest.Milliseconds(), restGrace.Milliseconds(), c.Grants, c.Member)
}
