package protocol

import "fmt"

// Linger calls linger.lua.
type Linger struct {
	Keys       []any // see KeyArgs
	Value, TTL any   // as for Acquire
	Tokens     int
}

func (c Linger) Append(args []any, loaded *Loaded) []any {
	return append(append(lingerScript.appendCall(args, loaded), c.Keys...), c.Value, c.TTL, c.Tokens)
}

// LingerReply is the reply of linger.lua.
type LingerReply struct {
	Held bool  // the key still had the owner value
	Last int64 // the last token drawn; 0 if not held, if there is a waiter, or if tokens would be too far ahead
}

// DecodeLinger reads the reply of linger.lua.
func DecodeLinger(v any) (r LingerReply, err error) {
	n, ok := AsInt(v)
	switch {
	case !ok || n < -2 || n == 0:
		return r, fmt.Errorf("unexpected reply %v (%T)", v, v)
	case n > 0:
		r.Last = n
	}
	r.Held = n != -2
	return r, nil
}
