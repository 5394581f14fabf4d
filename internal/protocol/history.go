package protocol

import "time"

const (
	// HistoryKey is the restart guard's marker: since when the server has lost no writes. A cluster has one per slot.
	HistoryKey = Reserved + "history"

	// SweepKey exists for a few seconds after a manager has begun to check the markers of all slots.
	SweepKey = Reserved + "sweep"
)

// History calls history.lua. Its empty argument is there because a command that begins a batch may not end with a key.
type History struct {
	Tag string // hashes to the slot; empty without a cluster
}

func (c History) Append(args []any, have *Loaded) []any {
	args = historyScript.appendCall(args, have)
	if c.Tag == "" {
		return append(args, 2, HistoryKey, ProbeKey, "")
	}
	suffix := ":{" + c.Tag + "}"
	return append(args, 2, HistoryKey+suffix, ProbeKey+suffix, "")
}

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
