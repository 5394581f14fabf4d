package lock

import "github.com/redislock/redislock/internal/mode"

// Mode returns the same. The caller holds the mutex, as for all below.
func (t *Tenure) Mode() mode.Mode {
	if !t.IsShared() {
		return mode.Exclusive
	}
	return t.Options.Share.Mode
}

// Kind returns what scripts are told of who holds the key beside others; nil for who holds
// it alone.
func (t *Tenure) Kind() any {
	if t.Options.Share == nil {
		return nil
	}
	return t.Options.Share.Kind
}

// KindText returns the same as a string.
func (t *Tenure) KindText() string {
	text, _ := t.Kind().(string)
	return text
}

// IsShared reports whether the lock is held beside others, or is to be.
func (t *Tenure) IsShared() bool { return t.Options.Share != nil }
