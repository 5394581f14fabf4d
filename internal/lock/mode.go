package lock

import "github.com/redislock/redislock/internal/mode"

// Mode returns the same. The caller holds the mutex, as for all below.
func (l *Tenure) Mode() mode.Mode {
	if !l.IsShared() {
		return mode.Exclusive
	}
	return l.Options.Share.Mode
}

// Kind returns what scripts are told of who holds the key beside others; nil for who holds
// it alone.
func (l *Tenure) Kind() any {
	if l.Options.Share == nil {
		return nil
	}
	return l.Options.Share.Kind
}

// KindText returns the same as a string.
func (l *Tenure) KindText() string {
	text, _ := l.Kind().(string)
	return text
}

// IsShared reports whether the lock is held beside others, or is to be.
func (l *Tenure) IsShared() bool { return l.Options.Share != nil }
