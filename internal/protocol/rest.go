package protocol

import "time"

// restingValues is the prefix of the value of a resting key (see rest.lua). The remainder names the acquisition that
// has ended.
const restingValues = "M."

// MinHoldValue returns the value of a key that rests after the named acquisition. The name must be unique.
func MinHoldValue(acquisition string) string { return restingValues + acquisition }

// restGrace is how long a key stays taken after its rest if nobody hands it over. The manager's release arrives a round
// trip late and must still find the key, so that nobody gets ahead of the waiters.
const restGrace = 100 * time.Millisecond

// MinHold calls rest.lua.
type MinHold struct {
	Key, Queue         any
	Value, Placeholder any
	For                time.Duration
	Grants, Member     any // as for Release
}

func (c MinHold) Append(args []any, have *Loaded) []any {
	rest := max(c.For+time.Millisecond-1, time.Millisecond) // rounded up
	return append(restScript.appendCall(args, have), 2, c.Key, c.Queue, c.Value, c.Placeholder,
		rest.Milliseconds(), restGrace.Milliseconds(), c.Grants, c.Member)
}
