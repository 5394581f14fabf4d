package protocol

import (
	"slices"
	"time"
)

// LocalHandover calls local_handover.lua.
type LocalHandover struct {
	Keys       []any         // see KeyArgs
	Value, TTL any           // as for Acquire
	Until      time.Duration // deadline for changing the queue, on the server's clock
	Next       []any         // members to remove from the queue
	Back       []any         // alternatively, pairs of a score and a queue member to put back
}

// Args returns the script's keys and arguments.
func (c LocalHandover) Args() []any {
	args := append(slices.Clip(c.Keys), c.Value, c.TTL, c.Until.Microseconds())
	if len(c.Back) > 0 {
		return append(append(args, "back"), c.Back...)
	}
	return append(append(args, "next"), c.Next...)
}

// LocalHandoverReply is the reply of local_handover.lua. It is zero if the caller no longer holds the key.
type LocalHandoverReply struct {
	Held      bool
	Late      bool          // the request came too late, and changed nothing
	Now       time.Duration // the server's clock, if the request came too late
	Remaining time.Duration
	Taken     int   // how many members were removed from the queue
	Token     int64 // the last token drawn for the removed members
	Moved     bool  // members were put back with other scores, as the server's clock has gone back
}

// DecodeLocalHandover reads the reply of a local_handover.lua call with the given number of queue members.
func DecodeLocalHandover(v any, members int) (r LocalHandoverReply, err error) {
	if n, ok := AsInt(v); ok && n == -2 {
		return r, nil
	}
	f := fields(v, &err)
	if f.int(0) == -3 {
		r.Late, r.Now = true, f.time(1)
		return r, err
	}
	r.Held, r.Remaining, r.Taken, r.Token, r.Moved = true, f.milliseconds(0), int(f.int(1)), f.int(2), f.int(3) == 1
	if r.Taken < 0 || r.Taken > members {
		f.fail(1)
	}
	return r, err
}
