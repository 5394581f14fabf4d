package protocol

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/clock"
)

// What people are told of locks: who holds them, who waits, and who that is.

// A Standing is how things stand with a lock: the reply of inspect.lua.
type Standing struct {
	Server  time.Duration // the server's clock
	Held    bool
	Holder  string        // the owner value; empty where the key is of another type
	Lease   time.Duration // left to the holder; negative: without end
	Waiting int64         // how many stand in the line
	Queue   []Waiter      // the first of them
	Record  Record        // of the holder, or of an earlier one

	Sharers []Sharer // the first of those who hold the lock together; empty: one alone does, or nobody
	Token   int64    // sharers only: that all of them have
	Limit   int64    // permits only: how many there are
}

// A Sharer holds a lock together with others of its kind.
type Sharer struct {
	Value  string // the owner value
	Weight int64
	Lease  time.Duration // left to it
}

// IsResting reports whether a lock is kept taken after its holder was done with it, or has lost
// it by break.lua: nobody holds it then.
func (s Standing) IsResting() bool {
	return strings.HasPrefix(s.Holder, restingValues) || IsBroken(s.Holder)
}

// IsShared reports whether the lock is held by several, or could be: the key has the id of
// their phase, see sharing.lua. Sharers are not known if only the key itself was asked for.
func (s Standing) IsShared() bool {
	kind, rest, _ := strings.Cut(s.Holder, ".")
	token, _, found := strings.Cut(rest, ".")
	_, err := strconv.ParseInt(token, 10, 64)
	return found && err == nil && (kind == "S" || kind == "P")
}

// OfPermits reports whether the sharers have permits, and are no readers.
func (s Standing) OfPermits() bool { return strings.HasPrefix(s.Holder, "P.") }

// ParseSharer returns the owner value and the weight of a sharer, if that is what a member of the
// sorted set of sharing.lua stands for.
func ParseSharer(member string) (value string, weight int64, ok bool) {
	text, value, found := strings.Cut(member, ":")
	weight, err := strconv.ParseInt(text, 10, 64)
	return value, weight, found && err == nil
}

// decodeSharers reads the sorted set of sharing.lua, if it is of the phase that the key is in.
func (s *Standing) decodeSharers(f reader) {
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
	s.Held = len(sharers) > 0 // else the leases of all are over
	parts := strings.SplitN(s.Holder, ".", 3)
	s.Sharers, s.Limit = sharers, scores["declared"]
	s.Token, _ = strconv.ParseInt(parts[1], 10, 64)
	if set := scores["limit"]; set > 0 {
		s.Limit = set
	}
}

// A Waiter stands in the line of a lock.
type Waiter struct {
	Member
	Score int64 // when it joined, by the server's clock, in microseconds
}

// A Record is what a holder says of itself, for people. All but ID may be missing.
type Record struct {
	ID    string // of the owner value: whose record it is
	Since time.Time
	Token int64
	Owner string
	Note  map[string]string
}

// DecodeStanding reads the reply of inspect.lua. What others may have left in the queue or in the
// record, and cannot be understood, is left out.
func DecodeStanding(v any) (s Standing, err error) {
	f := fields(v, &err)
	s.Server = f.time(0)
	s.Held = f.int(2) == 1
	s.Holder = f.string(3)
	s.Lease = f.milliseconds(4)
	s.Waiting = f.int(5)
	queue := fields(f.any(6), &err)
	for i := 0; i+1 < len(queue.values); i += 2 {
		text, _ := queue.values[i].(string)
		if member, ok := ParseMember(text); ok {
			s.Queue = append(s.Queue, Waiter{member, queue.int(i + 1)})
		}
	}
	s.Record = decodeRecord(fields(f.any(7), &err).values)
	s.decodeSharers(fields(f.any(8), &err))
	if err != nil {
		return Standing{}, err
	}
	return s, nil
}

// DecodeRung reads what the reply of ring.lua says of the holder: the owner value, and the record, which may be an earlier
// holder's. Both are empty if there is none.
func DecodeRung(v any) (holder string, r Record) {
	reply, _ := v.([]any)
	if len(reply) < 3 {
		return "", r
	}
	holder, _ = reply[1].(string)
	pairs, _ := reply[2].([]any)
	return holder, decodeRecord(pairs)
}

// any returns a field of whatever type.
func (r reader) any(i int) any {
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

// Args returns the fields of the record that describe.lua is given, each before its value.
func (r Record) Args() []any {
	note, _ := json.Marshal(r.Note) // strings can always be written
	return []any{"token", r.Token, "owner", r.Owner, "note", string(note)}
}

// An Identity is who a manager is, for people. It is the same for as long as the manager lasts.
type Identity struct {
	Owner string `json:"owner"`
	Host  string `json:"host"`
	PID   int    `json:"pid"`
}

// Encode returns what the directory has of it.
func (i Identity) Encode() string {
	text, _ := json.Marshal(i)
	return string(text)
}

// DecodeIdentity reads what the directory has of a manager.
func DecodeIdentity(text string) (i Identity, err error) {
	err = json.Unmarshal([]byte(text), &i)
	if err == nil && i == (Identity{}) {
		err = errors.New("the entry says nothing")
	}
	if err != nil {
		return Identity{}, err
	}
	return i, nil
}

// Endless returns a lease so that the longest is the greatest: one without end is negative in Redis.
func Endless(lease time.Duration) time.Duration {
	if lease < 0 {
		return clock.MaxTTL
	}
	return lease
}
