package protocol

import "time"

const (
	// HistoryKey is the restart guard's marker: since when the server has lost no writes. A cluster has one per slot.
	HistoryKey = Reserved + "history"

	// PauseKey expires when the restart guard's pause ends. It is only for people: no lock depends on it.
	PauseKey = Reserved + "pause"

	// SweepKey exists for a second after a manager has begun to check the markers of all slots.
	SweepKey = Reserved + "sweep"
)

// History calls history.lua.
type History struct {
	Tag   string // hashes to the slot; empty without a cluster
	Guard time.Duration
}

func (c History) Append(args []any, have *Loaded) []any {
	return c.appendArgs(historyScript.appendCall(args, have))
}

// Args returns the script's arguments, beginning with the number of keys.
func (c History) Args() []any { return c.appendArgs(nil) }

func (c History) appendArgs(args []any) []any {
	return append(args, 3, c.Marker(), inSlot(ProbeKey, c.Tag), inSlot(PauseKey, c.Tag), c.Guard.Milliseconds())
}

// Marker returns the key of the marker.
func (c History) Marker() string { return inSlot(HistoryKey, c.Tag) }

// A HistoryReply is the reply of history.lua.
type HistoryReply struct {
	Server  time.Duration // the server's clock
	Age     time.Duration // the time since the restart guard's marker was written
	Started bool          // this call has written the marker
}

// DecodeHistory reads the reply of history.lua.
func DecodeHistory(v any) (r HistoryReply, err error) {
	f := fields(v, &err)
	return HistoryReply{Server: f.time(0), Age: time.Duration(f.int(2)) * time.Millisecond, Started: f.int(3) == 1}, err
}
