package protocol

// Join calls join.lua. After the arguments here, the caller appends the owner value and the seq of each waiter, and
// then KindOfGuarded if that is their kind.
type Join struct {
	Keys            []any // see KeyArgs
	TTL             any
	Manager, Grants any // as for Acquire
	Behind          any // the member of a waiter that has to join first; "" if there is none
	LastSeen        any // as for Acquire; "" if there is none
}

func (c Join) Append(args []any, loaded *Loaded) []any {
	return append(append(joinScript.appendCall(args, loaded), c.Keys...), c.TTL, c.Manager, c.Grants, c.Behind, c.LastSeen)
}

// DecodeJoin reads the reply of join.lua for the waiter at the given position in the call, counted from 1.
func DecodeJoin(v any, position int) (r AcquireReply, err error) {
	f := fields(v, &err)
	if position <= len(f.values) {
		return DecodeAcquire(f.values[position-1])
	}
	if len(f.values) > 0 {
		r, err = DecodeAcquire(f.values[len(f.values)-1])
	}
	if r.Score == 0 {
		f.fail(position - 1)
	}
	// The score may be ahead of the server's clock, so the server's time is not derived from it.
	return AcquireReply{Behind: true, Server: r.Server, Score: r.Score + int64(position-len(f.values))}, err
}
