package mode

// Mode is that of the public package, which says what each means.
type Mode uint8

const (
	Exclusive Mode = iota + 1
	Shared
	Permits
)

// Sharing is what a lock has that is held beside others.
type Sharing struct {
	Mode          Mode
	Weight, Limit int64 // of permits
	Kind          any   // see protocol.Member, as an argument
}
