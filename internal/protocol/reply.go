package protocol

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/clock"
)

// Decoding of what Redis says: replies of the scripts, and grant messages.
// What does not fit is an error, never a guess.

// AcquireReply is the reply of acquire.lua.
type AcquireReply struct {
	Held    bool
	Behind  bool          // joined, and that is all: another waiter looks after the line
	Unaware bool          // behind only: that one is of another manager, and this one knows nothing of the line yet
	Server  time.Duration // the server's clock
	Lease   time.Duration // left to the holder; negative: without end

	Token  int64 // held only
	Absent bool  // held only: the caller did not stand in the line

	// Neither held nor behind; the last four of those who joined only. The score
	// is there for who is behind, too.
	Holder   string
	Turn     uint64 // this manager's waiter who has just become the holder
	Score    int64
	Added    bool
	Shortest time.Duration
	Again    time.Duration // when to look whether those before live, as nothing else is in the way; 0: no need

	Limit int64 // of permits, if that is why the caller cannot have them; else 0
}

// DecodeAcquire reads the reply of acquire.lua.
func DecodeAcquire(v any) (r AcquireReply, err error) {
	f := fields(v, &err)
	kind := f.int(0)
	if kind == 3 {
		if r.Limit = f.int(1); r.Limit < 1 {
			f.fail(1)
		}
		return r, err
	}
	r.Held, r.Behind = kind == 1, kind == 2
	r.Server = f.time(1)
	if r.Behind {
		r.Score = r.Server.Microseconds()
		r.Unaware = len(f.values) > 3
		return r, err
	}
	if r.Held {
		r.Token = f.int(3)
		r.Lease = f.milliseconds(4)
		r.Absent = f.int(5) == 1
		return r, err
	}
	r.Lease = f.milliseconds(3)
	r.Holder = f.string(4)
	if turn := f.string(5); turn != "" {
		r.Turn = f.uint(5)
	}
	if len(f.values) > 6 {
		r.Score = f.int(6)
		r.Added = f.int(7) == 1
		r.Shortest = f.milliseconds(8)
	}
	if len(f.values) > 9 {
		r.Again = f.milliseconds(9)
	}
	return r, err
}

// ConvertReply is the reply of convert.lua.
type ConvertReply struct {
	Done, Shared bool          // shared: it is not, as others hold the key as well
	Token        int64         // done only, as all below
	Server       time.Duration // the server's clock
	Lease        time.Duration // left to the holder; negative: without end
}

// DecodeConvert reads the reply of convert.lua. One that is neither done nor shared is not
// held any more.
func DecodeConvert(v any) (r ConvertReply, err error) {
	switch v {
	case int64(0):
		return ConvertReply{Shared: true}, nil
	case int64(-2):
		return r, nil
	}
	f := fields(v, &err)
	if f.int(0) != 1 {
		f.fail(0)
	}
	return ConvertReply{Done: true, Server: f.time(1), Token: f.int(3), Lease: f.milliseconds(4)}, err
}

// ReleaseReply is the reply of release.lua.
type ReleaseReply struct {
	Released bool
	Freed    bool // nobody was waiting
	Foreign  bool // the key has the value, though not by the lock's own doing as far as is known

	// The waiter of this manager who is the holder now.
	Handed bool
	Server time.Duration // the server's clock
	Seq    uint64
	Token  int64
	Value  string
}

// DecodeRelease reads the reply of release.lua.
func DecodeRelease(v any) (r ReleaseReply, err error) {
	switch v {
	case int64(0):
		return r, nil
	case int64(1):
		return ReleaseReply{Released: true, Freed: true}, nil
	case int64(2):
		return ReleaseReply{Released: true}, nil
	case int64(4):
		return ReleaseReply{Foreign: true}, nil
	}
	f := fields(v, &err)
	if f.int(0) != 3 {
		f.fail(0)
	}
	r.Released, r.Handed = true, true
	r.Server = f.time(1)
	r.Seq = f.uint(3)
	r.Token = f.int(4)
	r.Value = f.string(5)
	return r, err
}

// DecodeFree reads the reply of free.lua, about the lock with that number in the call.
func DecodeFree(v any, place int) (freed bool, err error) {
	if _, ok := v.(int64); ok {
		return true, nil
	}
	f := fields(v, &err)
	f.int(0) // there is one at least
	for i := range f.values {
		if f.int(i) == int64(place) {
			return false, err
		}
	}
	return true, err
}

// A Verdict is what a node of a quorum says to a request.
type Verdict uint8

const (
	Open Verdict = iota // not answered yet
	Yes
	No
	None // failed, or not to be waited for; may turn into another yet
)

// VoteReply is the reply of vote.lua.
type VoteReply struct {
	Verdict Verdict
	Server  time.Duration // the server's clock

	Token  int64  // yes
	Rival  string // yes
	Lease  time.Duration
	Holder string
	Polled bool          // yes or no: see vote.lua
	Uptime time.Duration // none: too short
}

// DecodeVote reads the reply of vote.lua.
func DecodeVote(v any) (r VoteReply, err error) {
	f := fields(v, &err)
	kind := f.int(0)
	r.Server = f.time(1)
	switch kind {
	case 0:
		r.Verdict, r.Lease, r.Holder, r.Polled = No, f.milliseconds(3), f.string(4), f.int(5) == 1
	case 1:
		r.Verdict, r.Token, r.Rival, r.Polled = Yes, f.int(3), f.string(4), f.int(5) == 1
	case 2:
		r.Verdict, r.Uptime = None, f.milliseconds(3)*1000
	default:
		f.fail(0)
	}
	return r, err
}

// HasVoted reports whether the node may have voted for another since it last knew the token. One that draws from its
// clock has not voted for anybody of late.
func (r VoteReply) HasVoted(token int64) bool {
	return r.Token > token+1 && r.Token != r.Server.Microseconds()
}

// DecodeProbe reads the reply of probe.lua: how many connections listen, and the
// server's clock.
func DecodeProbe(v any) (receivers int64, server time.Duration, err error) {
	f := fields(v, &err)
	return f.int(0), f.time(1), err
}

// DecodeTime reads the reply of raise.lua: the server's clock.
func DecodeTime(v any) (t time.Duration, err error) {
	f := fields(v, &err)
	return f.time(0), err
}

// A Grant is a message of handover.lua: a waiter of this manager is the holder.
type Grant struct {
	Token  int64
	Server time.Duration // the server's clock at that moment
	Seq    uint64
	Key    string
	Value  string
	Kind   string // of who holds the key beside others; empty: exclusive
}

// DecodeGrant reads a message on a grant channel.
func DecodeGrant(message string) (g Grant, err error) {
	var numbers [5]int64
	rest := message
	for i := range numbers {
		field, after, _ := strings.Cut(rest, " ")
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil || n < 0 {
			return g, fmt.Errorf("grant message: field %d is no number", i+1) // and may be part of an owner value
		}
		numbers[i], rest = n, after
	}
	server, ok := clockTime(numbers[1], numbers[2])
	if !ok {
		return g, fmt.Errorf("grant message: %d s and %d us are no time", numbers[1], numbers[2])
	}
	length := numbers[4]
	if length > int64(len(rest)) {
		return g, fmt.Errorf("grant message: key of %d bytes in a rest of %d", length, len(rest))
	}
	return Grant{Token: numbers[0], Server: server, Seq: uint64(numbers[3]), Key: rest[:length], Value: rest[length:]}, nil
}

// DecodeShares reads the rest of a message "share …" of sharing.lua: several waiters of this
// manager hold the key together.
func DecodeShares(message string) ([]Grant, error) {
	var token, seconds, micros, length int64
	rest := message
	for i, n := range []*int64{&token, &seconds, &micros, &length} {
		field, after, _ := strings.Cut(rest, " ")
		var err error
		if *n, err = strconv.ParseInt(field, 10, 64); err != nil || *n < 0 {
			return nil, fmt.Errorf("share message: field %d is no number", i+1)
		}
		rest = after
	}
	server, ok := clockTime(seconds, micros)
	if !ok || length > int64(len(rest)) {
		return nil, fmt.Errorf("share message: %d s, %d us, key of %d bytes in a rest of %d", seconds, micros, length, len(rest))
	}
	key := rest[:length]
	fields := strings.Fields(rest[length:])
	if len(fields) == 0 || len(fields)%3 != 0 {
		return nil, fmt.Errorf("share message: %d fields are no waiters", len(fields))
	}
	var grants []Grant
	for i := 0; i < len(fields); i += 3 {
		seq, err := strconv.ParseUint(fields[i], 10, 64)
		weight, weightErr := strconv.ParseInt(fields[i+1], 10, 64)
		if err != nil || weightErr != nil || weight < 1 {
			return nil, fmt.Errorf("share message: waiter %d has no number and weight", i/3+1)
		}
		grants = append(grants, Grant{
			Token: token, Server: server, Seq: seq, Key: key, Value: fields[i+2],
			Kind: "1s" + strconv.FormatInt(weight, 10), // to give it back the weight is enough
		})
	}
	return grants, nil
}

// A reader reads the fields of a reply and keeps the first error.
type reader struct {
	values []any
	err    *error
}

func fields(v any, err *error) reader {
	values, ok := v.([]any)
	if !ok {
		*err = fmt.Errorf("unexpected reply %v (%T)", v, v)
	}
	return reader{values, err}
}

func (r reader) fail(i int) {
	if *r.err == nil {
		*r.err = fmt.Errorf("unexpected field %d in reply %q", i, r.values)
	}
}

// int reads a number in any of the shapes that RESP2 and RESP3 give it.
func (r reader) int(i int) int64 {
	if i < len(r.values) {
		if n, ok := AsInt(r.values[i]); ok {
			return n
		}
	}
	r.fail(i)
	return 0
}

// IsWhole tells that a reply has come, and to its end: of an array that was cut off the client
// makes one that is nil.
func IsWhole(v any) bool {
	values, isArray := v.([]any)
	return v != nil && (!isArray || values != nil)
}

// AsInt returns the number that a reply is, in any of the shapes that RESP2 and RESP3 give it.
func AsInt(v any) (int64, bool) {
	switch v := v.(type) {
	case int64:
		return v, true
	case float64:
		return int64(v), v == math.Trunc(v) && math.Abs(v) < 1<<53
	case string:
		if n, err := strconv.ParseInt(v, 10, 64); err == nil {
			return n, true
		}
		f, err := strconv.ParseFloat(v, 64) // miniredis writes scores as 9.466848e+14
		n, ok := AsInt(f)
		return n, ok && err == nil
	}
	return 0, false
}

func (r reader) uint(i int) uint64 {
	n := r.int(i)
	if n < 0 {
		r.fail(i)
		return 0
	}
	return uint64(n)
}

func (r reader) string(i int) string {
	if i < len(r.values) {
		if s, ok := r.values[i].(string); ok {
			return s
		}
	}
	r.fail(i)
	return ""
}

// time reads what TIME replies: seconds and microseconds.
func (r reader) time(i int) time.Duration {
	t, ok := clockTime(r.int(i), r.int(i+1))
	if !ok {
		r.fail(i)
	}
	return t
}

func clockTime(seconds, micros int64) (time.Duration, bool) {
	if seconds < 0 || seconds > math.MaxInt64/int64(time.Second)-1 || micros < 0 || micros >= 1e6 {
		return 0, false
	}
	return time.Duration(seconds)*time.Second + time.Duration(micros)*time.Microsecond, true
}

// milliseconds reads a time that may be longer than a time.Duration can be.
func (r reader) milliseconds(i int) time.Duration {
	return time.Duration(max(-1, min(r.int(i), clock.MaxTTL.Milliseconds()))) * time.Millisecond
}
