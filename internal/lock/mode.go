package lock

import "github.com/redislock/redislock/internal/mode"

// Mode returns the mode in which the tenure holds or wants the key.
func (t *Tenure) Mode() mode.Mode {
	if !t.IsShared() {
		return mode.Exclusive
	}
	return t.Options.Share.Mode
}

// Kind returns the script argument that describes a shared tenure, or nil for an exclusive one.
func (t *Tenure) Kind() any {
	if t.Options.Share == nil {
		return nil
	}
	return t.Options.Share.Kind
}

// KindText returns Kind as a string.
func (t *Tenure) KindText() string {
	text, _ := t.Kind().(string)
	return text
}

// IsShared reports whether the tenure holds or wants the key in a mode that admits other holders.
func (t *Tenure) IsShared() bool { return t.Options.Share != nil }
