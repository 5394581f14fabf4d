package protocol

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/ownvalue"
)

// This file holds the information about locks that is shown to people: holders, waiters and their identities.

// A LockState is the state of a lock, as inspect.lua returns it.
type LockState struct {
	Server    time.Duration // the server's clock
	Held      bool
	Holder    string        // the owner value; empty if the key is not a string
	Remaining time.Duration // the holder's remaining lease; negative: no expiry
	Waiting   int64         // the number of waiters
	Queue     []Waiter      // the first waiters
	Record    Record        // may describe an earlier holder

	Sharers []Sharer // the first sharers; empty if the lock is exclusive or free
	Token   int64    // sharers only: their common token
	Limit   int64    // permits only: the number of permits
}

// A Sharer holds a lock together with others of its kind.
type Sharer struct {
	Value     string // the owner value
	Weight    int64
	Remaining time.Duration // its remaining lease
}

// IsPlaceholder reports whether nobody holds the lock although the key is taken: it is in its minimum hold, or was broken.
func (s LockState) IsPlaceholder() bool {
	return strings.HasPrefix(s.Holder, minHoldPrefix) || IsBroken(s.Holder)
}

// IsShared reports whether the lock can have several holders: the key then has the id of their sharing period (see
// sharing.lua). Sharers is unknown if only the key itself was read.
func (s LockState) IsShared() bool {
	kind, rest, _ := strings.Cut(s.Holder, ".")
	token, _, found := strings.Cut(rest, ".")
	_, err := strconv.ParseInt(token, 10, 64)
	hasToken := found && err == nil
	return hasToken && (kind == "S" || kind == "P")
}

// HasPermits reports whether the sharers are holders of permits rather than readers.
func (s LockState) HasPermits() bool { return strings.HasPrefix(s.Holder, "P.") }

// ParseSharer returns the owner value and the weight in a member of the sorted set of sharing.lua. It reports whether
// the member represents a sharer.
func ParseSharer(member string) (value string, weight int64, ok bool) {
	text, value, found := strings.Cut(member, ":")
	weight, err := strconv.ParseInt(text, 10, 64)
	return value, weight, found && err == nil
}

// decodeSharers reads the sorted set of sharing.lua, if it belongs to the key's current phase.
func (s *LockState) decodeSharers(f replyReader) {
	if !s.IsShared() {
		return
	}
	scores := make(map[string]int64)
	var sharers []Sharer
	for i := 0; i+1 < len(f.values); i += 2 {
		name, _ := f.values[i].(string)
		score, ok := AsInt(f.values[i+1])
		value, weight, found := ParseSharer(name)
		switch ends := time.Duration(score) * time.Millisecond; {
		case !ok:
		case found && ends > s.Server:
			sharers = append(sharers, Sharer{value, weight, ends - s.Server})
		default:
			scores[name] = -score
		}
	}
	if _, ok := scores[s.Holder]; !ok {
		return
	}
	s.Held = len(sharers) > 0 // otherwise all leases have ended
	parts := strings.SplitN(s.Holder, ".", 3)
	s.Sharers, s.Limit = sharers, scores["declared"]
	s.Token, _ = strconv.ParseInt(parts[1], 10, 64)
	s.Token = max(s.Token, scores["token"])
	if set := scores["limit"]; set > 0 {
		s.Limit = set
	}
}

// A Waiter is an entry in the queue of a lock.
type Waiter struct {
	Member
	Score int64 // when it joined, by the server's clock, in microseconds
}

// A Record is a holder's description of itself, for display. Any field but ID may be missing.
type Record struct {
	ID    string // the id of the owner value that the record belongs to
	Since time.Time
	Token int64
	Owner string
	Note  map[string]string
}

// DecodeLockState reads the reply of inspect.lua. It skips entries that it does not understand, which other programs may
// have left in the queue or the record.
func DecodeLockState(v any) (s LockState, err error) {
	f := fields(v, &err)
	s.Server = f.time(0)
	s.Held = f.int(2) == 1
	s.Holder = f.string(3)
	s.Remaining = f.milliseconds(4)
	s.Waiting = f.int(5)
	queue := fields(f.any(6), &err)
	for i := 0; i+1 < len(queue.values); i += 2 {
		text, _ := queue.values[i].(string)
		if member, ok := ParseMember(text); ok {
			s.Queue = append(s.Queue, Waiter{member, queue.int(i + 1)})
		}
	}
	s.Record = decodeRecord(fields(f.any(7), &err).values)
	if r := DecodeDescription(f.any(9)); r.ID != "" && s.Record.ID != ownvalue.ID(s.Holder) {
		s.Record = r
	}
	s.decodeSharers(fields(f.any(8), &err))
	if err != nil {
		return LockState{}, err
	}
	return s, nil
}

// DecodeHolderRecord reads the holder's owner value and the record from the reply of ring.lua. The record may be an earlier
// holder's. Both are empty if there is no record.
func DecodeHolderRecord(v any) (holder string, r Record) {
	reply, _ := v.([]any)
	if len(reply) < 3 {
		return "", r
	}
	holder, _ = reply[1].(string)
	pairs, _ := reply[2].([]any)
	return holder, decodeRecord(pairs)
}

// any returns a field of whatever type.
func (r replyReader) any(i int) any {
	if i < len(r.values) {
		return r.values[i]
	}
	r.fail(i)
	return nil
}

func decodeRecord(pairs []any) (r Record) {
	for i := 0; i+1 < len(pairs); i += 2 {
		name, _ := pairs[i].(string)
		value, _ := pairs[i+1].(string)
		switch name {
		case "id":
			r.ID = value
		case "since":
			if ms, ok := AsInt(value); ok && ms > 0 {
				r.Since = time.UnixMilli(ms)
			}
		case "token":
			r.Token, _ = AsInt(value)
		case "owner":
			r.Owner = value
		case "note":
			if json.Unmarshal([]byte(value), &r.Note) != nil {
				r.Note = nil
			}
		}
	}
	return r
}

// Description returns the part of a description that follows the id and the time: see describe.lua.
func (r Record) Description() string {
	note, _ := json.Marshal(r.Note) // cannot fail for strings
	return strconv.FormatInt(r.Token, 10) + " " + string(note)
}

// DecodeDescription reads what describe.lua has stored. Anything else gives the zero Record.
func DecodeDescription(v any) Record {
	text, _ := v.(string)
	parts := strings.SplitN(text, " ", 4)
	if len(parts) < 4 {
		return Record{}
	}
	return decodeRecord([]any{"id", parts[0], "since", parts[1], "token", parts[2], "note", parts[3]})
}

// Args returns the record as field-value pairs for describe.lua.
func (r Record) Args() []any {
	note, _ := json.Marshal(r.Note) // cannot fail for strings
	return []any{"token", r.Token, "owner", r.Owner, "note", string(note)}
}

// An Identity describes a manager, for display. It does not change during the manager's lifetime.
type Identity struct {
	Owner string `json:"owner"`
	Host  string `json:"host"`
	PID   int    `json:"pid"`
}

// Encode returns the identity as the JSON that is stored under the key ManagerOf.
func (i Identity) Encode() string {
	text, _ := json.Marshal(i)
	return string(text)
}

// DecodeIdentity parses the JSON that Identity.Encode returns.
func DecodeIdentity(text string) (i Identity, err error) {
	err = json.Unmarshal([]byte(text), &i)
	if err == nil && i == (Identity{}) {
		err = errors.New("the entry is empty")
	}
	if err != nil {
		return Identity{}, err
	}
	return i, nil
}

// ComparableLease maps a lease without expiry, which is negative in Redis, to MaxTTL, so that leases can be compared.
func ComparableLease(remaining time.Duration) time.Duration {
	if remaining < 0 {
		return clock.MaxTTL
	}
	return remaining
}
