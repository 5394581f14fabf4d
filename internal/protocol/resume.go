package protocol

import (
	"encoding/base64"
	"strings"
)

// Resume calls resume.lua, whose reply is like that of acquire.lua.
type Resume struct {
	Keys           []any  // see KeyArgs
	Lock, OldValue string // the key and the owner value of the handle
	Value, TTL     any
}

func (c Resume) Append(args []any, loaded *Loaded) []any {
	args = appendKeys(resumeScript.appendCall(args, loaded), c.Keys, resumedOf(c.Lock, c.OldValue))
	return append(args, c.OldValue, c.Value, c.TTL)
}

// Steal calls resume.lua to take a lock from its holder, and to notify that holder.
type Steal struct {
	Keys       []any // see KeyArgs
	From       Broken
	Value, TTL any
	Grants     any // as for Acquire
}

func (c Steal) Append(args []any, loaded *Loaded) []any {
	args = appendKeys(resumeScript.appendCall(args, loaded), c.Keys, BrokenOf(string(c.From.Key)))
	return append(args, c.From.Value, c.Value, c.TTL, ChannelOf(c.From.Value), c.Grants, c.From.String())
}

// A Handle is what another process needs to take over a lock.
type Handle struct {
	Prefix, Name string // the parts of the key: the manager's prefix and the name that the caller gave
	Value        string // the owner value
}

const handleVersion = "redislock1"

// String encodes the handle without any character that has a meaning in URLs, shells or JSON.
func (h Handle) String() string {
	parts := []string{handleVersion}
	for _, part := range []string{h.Prefix, h.Name, h.Value} {
		parts = append(parts, base64.RawURLEncoding.EncodeToString([]byte(part)))
	}
	return strings.Join(parts, ".")
}

// ParseHandle parses a handle. It reports whether text is a valid handle.
func ParseHandle(text string) (h Handle, ok bool) {
	parts := strings.Split(text, ".")
	if len(parts) != 4 || parts[0] != handleVersion {
		return h, false
	}
	for i, part := range []*string{&h.Prefix, &h.Name, &h.Value} {
		plain, err := base64.RawURLEncoding.DecodeString(parts[i+1])
		if err != nil {
			return Handle{}, false
		}
		*part = string(plain)
	}
	return h, h.Value != ""
}
