package mode

// Mode mirrors the public type, which documents the values.
type Mode uint8

// The modes in which a key can be held.
const (
	Exclusive Mode = iota + 1
	Shared
	Permits
)

// Sharing describes how a lock shares its key with other holders.
type Sharing struct {
	Mode          Mode
	Weight, Limit int64 // for Permits only
	Kind          any   // the kind as a script argument: see protocol.Member
}
