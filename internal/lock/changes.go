package lock

import (
	"time"

	"github.com/redislock/redislock/internal/mode"
)

// Mode returns the mode in which the lease holds or wants the key.
func (t *Lease) Mode() mode.Mode {
	if !t.IsShared() {
		return mode.Exclusive
	}
	return t.Share().Mode
}

// Kind returns the script argument that describes a shared lease, or nil for an exclusive one.
func (t *Lease) Kind() any {
	if !t.IsShared() {
		return nil
	}
	return t.Share().Kind
}

// KindText returns Kind as a string.
func (t *Lease) KindText() string {
	text, _ := t.Kind().(string)
	return text
}

// IsShared reports whether the lease holds or wants the key in a mode that admits other holders.
func (t *Lease) IsShared() bool { return t.Share() != nil }

// changes is the state of a lease that begins as its options say, and for most leases stays so.
type changes struct {
	share           *mode.Sharing
	conversion      *Conversion // the last change of share; nil: there was none
	resumes, steals string
}

// current returns the changes of the lease, or nil if there are none.
func (t *Lease) current() *changes {
	if t.extra == nil {
		return nil
	}
	return t.extra.changes
}

// change returns the changes of the lease for writing.
func (t *Lease) change() *changes {
	if o := t.Options; t.current() == nil {
		t.setExtras().changes = &changes{share: o.Share, resumes: o.Resumes, steals: o.Steals}
	}
	return t.extra.changes
}

// Share returns how the lease shares its key, or nil if it is exclusive.
func (t *Lease) Share() *mode.Sharing {
	if c := t.current(); c != nil {
		return c.share
	}
	return t.Options.Share
}

func (t *Lease) setShare(share *mode.Sharing) {
	if share != t.Share() {
		t.change().share = share
	}
}

func (t *Lease) conversion() *Conversion {
	if c := t.current(); c != nil {
		return c.conversion
	}
	return nil
}

// Renews reports whether the lease is to be renewed.
func (t *Lease) Renews() bool { return t.renews }

// Resumes returns the owner value that the lease is to replace in the key, or "": see Resume and StealFrom.
func (t *Lease) Resumes() string {
	if c := t.current(); c != nil {
		return c.resumes
	}
	return t.Options.Resumes
}

// Steals returns the id of the holder from which the lease is to take the key, or "".
func (t *Lease) Steals() string {
	if c := t.current(); c != nil {
		return c.steals
	}
	return t.Options.Steals
}

// StealFrom records the owner value of that holder.
func (t *Lease) StealFrom(value string) { t.change().resumes = value }

// StopStealing makes an ordinary acquisition of a steal.
func (t *Lease) StopStealing() { t.change().steals, t.change().resumes = "", "" }

// A Conversion changes the mode of a held lease.
//
// Invariant: an owner value stands for one hold in one mode. So the lease gets a new value, and answers to earlier
// requests say nothing about it. Until Redis has answered, the lease is neither released nor considered lost.
type Conversion struct {
	Lease  *Lease
	To     *mode.Sharing // nil: exclusive
	Value  string        // the owner value from then on
	answer chan error

	// Renews is the TTL to which it extends a lease that is being renewed, or 0. Renewals name the former owner value,
	// so one conversion after another would leave none that succeeds.
	Renews time.Duration

	// The rest is guarded by the manager's mutex.

	ended time.Time    // zero: under way
	next  []chan error // of the calls that wait for it to end
}

// IsConverting reports whether the lease's mode is being changed.
func (t *Lease) IsConverting() bool {
	return t.conversion() != nil && t.conversion().ended.IsZero()
}

// IsConvertingTo reports whether the lease has the given owner value once the change of its mode is done.
func (t *Lease) IsConvertingTo(value string) bool {
	return t.IsConverting() && t.conversion().Value == value
}

// IsVoid reports whether a request was sent before a change of the lease's mode ended. The answer to such a request is
// about another owner value.
func (t *Lease) IsVoid(sent time.Time) bool {
	return t.IsConverting() || t.conversion() != nil && !sent.After(t.conversion().ended)
}

// WasConverted reports whether the lease's mode was ever asked to change.
func (t *Lease) WasConverted() bool { return t.conversion() != nil }
