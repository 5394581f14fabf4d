package lock

import (
	"time"

	"github.com/redislock/redislock/internal/mode"
)

// Mode returns the mode in which the lease holds or wants the key.
func (l *Lease) Mode() mode.Mode {
	if !l.IsShared() {
		return mode.Exclusive
	}
	return l.Share().Mode
}

// Kind returns the script argument that describes a shared lease, or nil for an exclusive one.
func (l *Lease) Kind() any {
	if !l.IsShared() {
		return nil
	}
	return l.Share().Kind
}

// KindText returns Kind as a string.
func (l *Lease) KindText() string {
	text, _ := l.Kind().(string)
	return text
}

// IsShared reports whether the lease holds or wants the key in a mode that admits other holders.
func (l *Lease) IsShared() bool { return l.Share() != nil }

// changedOptions has the current values of the options that can change during a lease. Most leases never need it.
type changedOptions struct {
	share           *mode.Sharing
	conversion      *Conversion // the latest change of mode, or nil
	resumes, steals string
}

// changedOptionsOrNil returns the lease's changed options, or nil if none has changed.
func (l *Lease) changedOptionsOrNil() *changedOptions {
	if l.extra == nil {
		return nil
	}
	return l.extra.changedOptions
}

// ensureChanges returns the lease's changed options for writing, and allocates them if necessary.
func (l *Lease) ensureChanges() *changedOptions {
	if o := l.Options; l.changedOptionsOrNil() == nil {
		l.ensureExtras().changedOptions = &changedOptions{share: o.Share, resumes: o.Resumes, steals: o.Steals}
	}
	return l.extra.changedOptions
}

// Share returns how the lease shares its key, or nil if it is exclusive.
func (l *Lease) Share() *mode.Sharing {
	if c := l.changedOptionsOrNil(); c != nil {
		return c.share
	}
	return l.Options.Share
}

func (l *Lease) setShare(share *mode.Sharing) {
	if share != l.Share() {
		l.ensureChanges().share = share
	}
}

// conversion returns the latest change of mode, or nil. For a member of a group, that is the change of the group's lease.
func (l *Lease) conversion() *Conversion {
	if c := l.InRedis().changedOptionsOrNil(); c != nil {
		return c.conversion
	}
	return nil
}

// Renews reports whether the lease is to be renewed.
func (l *Lease) Renews() bool { return l.renews }

// Resumes returns the owner value of the holder whose key the lease takes over (by Resume or a steal), or "".
func (l *Lease) Resumes() string {
	if c := l.changedOptionsOrNil(); c != nil {
		return c.resumes
	}
	return l.Options.Resumes
}

// Steals returns the id of the holder from which the lease is to take the key, or "".
func (l *Lease) Steals() string {
	if c := l.changedOptionsOrNil(); c != nil {
		return c.steals
	}
	return l.Options.Steals
}

// StealFrom records the owner value of the holder whose key the lease is to steal.
func (l *Lease) StealFrom(value string) { l.ensureChanges().resumes = value }

// StopStealing turns a steal into an ordinary acquisition.
func (l *Lease) StopStealing() { l.ensureChanges().steals, l.ensureChanges().resumes = "", "" }

// A Conversion changes the mode of a held lease.
//
// Invariant: an owner value identifies one hold in one mode. So a converted lease gets a new value, and replies to
// earlier requests do not apply to it. Until Redis has answered, the lease is neither released nor considered lost.
type Conversion struct {
	Lease  *Lease
	To     *mode.Sharing // nil: exclusive
	Value  string        // the owner value after the conversion
	answer chan error

	// Renews is the TTL to which the conversion extends a lease that wants a renewal, or 0. Renewals in flight name the
	// old owner value, so without this extension a series of conversions could make every renewal fail.
	Renews time.Duration

	// The rest is guarded by the manager's mutex.

	ended time.Time    // zero while the conversion is in flight
	next  []chan error // one channel for each call that waits for this conversion to end
}

// IsConverting reports whether the lease's mode is being changed.
func (l *Lease) IsConverting() bool {
	return l.conversion() != nil && l.conversion().ended.IsZero()
}

// IsConvertingTo reports whether a conversion in flight will give the lease the given owner value.
func (l *Lease) IsConvertingTo(value string) bool {
	return l.IsConverting() && l.conversion().Value == value
}

// PredatesConversion reports whether a request was sent before the lease's latest conversion ended. The reply to such a
// request refers to the old owner value.
func (l *Lease) PredatesConversion(sent time.Time) bool {
	return l.WasConverted() && (l.IsConverting() || !sent.After(l.conversion().ended))
}

// WasConverted reports whether a conversion of the lease was ever started.
func (l *Lease) WasConverted() bool { return l.conversion() != nil }
