package inspect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// Info mirrors the type in the public package, which documents its fields.
type Info struct {
	Key       string
	Mode      mode.Mode
	Free      bool
	Holders   []Party
	Queue     []Party
	QueueLen  int
	Limit     int64
	MinHoldID string
	FreeIn    time.Duration
	At        time.Time
}

// Party mirrors the type in the public package, which documents its fields.
type Party struct {
	ID      string
	Owner   string
	Host    string
	PID     int
	Note    map[string]string
	Mode    mode.Mode
	Weight  int64
	Since   time.Time
	Left    time.Duration
	Token   int64
	Foreign bool
}

// MaxParties is the maximum number of waiters that are listed.
const MaxParties = 100

// PublicName returns the part of an owner's name that may be shown to anybody. For the default name, which begins with the
// host and process, that is only the program.
func PublicName(owner, host string, pid int) string {
	return strings.TrimPrefix(owner, fmt.Sprintf("%s/%d/", host, pid))
}

// ToInfo converts the state that Redis reported into an Info for display.
func (ins *Inspector) ToInfo(key string, s protocol.LockState) Info {
	info := Info{Key: key, Free: !s.Held, QueueLen: int(s.Waiting), At: time.UnixMicro(s.Server.Microseconds())}
	if s.Server == 0 { // scripts cannot read the server's clock
		info.At = time.Now()
	}
	switch {
	case s.IsPlaceholder() && s.Remaining >= 0: // see WithMinHold and WithBreakGrace; a real placeholder always has an expiry
		if ownvalue.IsMinHold(s.Holder) {
			info.MinHoldID = ownvalue.ID(s.Holder)
		}
	case s.Held && s.IsShared():
		info.Mode, info.Limit = mode.Shared, s.Limit
		if s.HasPermits() {
			info.Mode = mode.Permits
		}
		info.Holders = ins.sharerParties(s, info.Mode)
	case s.Held:
		info.Mode, info.Holders = mode.Exclusive, []Party{ins.exclusiveParty(s)}
	}
	if s.Held && len(info.Holders) == 0 {
		info.FreeIn = max(s.Remaining, time.Millisecond)
	}
	for _, w := range s.Queue {
		kind, weight := w.ModeAndWeight()
		p := Party{ID: ownvalue.ID(w.Value), Mode: mode.Mode(kind), Weight: weight, Since: time.UnixMicro(w.Score)}
		ins.FillIdentity(&p, w.Manager)
		info.Queue = append(info.Queue, p)
	}
	return info
}

// sharerParties returns the readers or permit holders of a shared key.
func (ins *Inspector) sharerParties(s protocol.LockState, m mode.Mode) (holders []Party) {
	for _, x := range s.Sharers {
		if protocol.IsBroken(x.Value) || ownvalue.IsChallenge(x.Value) {
			continue // nobody works under this share, and it will soon be free
		}
		p := ins.holderParty(x.Value, x.Remaining)
		p.Mode, p.Weight = m, x.Weight
		if strings.HasSuffix(s.Holder, "."+x.Value) { // Redis keeps only the first sharer's token
			p.Token = s.Token
		}
		holders = append(holders, p)
	}
	return holders
}

// exclusiveParty returns the only holder of a key, with its record unless that is an earlier holder's.
func (ins *Inspector) exclusiveParty(s protocol.LockState) Party {
	p := ins.holderParty(s.Holder, s.Remaining)
	if !p.Foreign && s.Record.ID == p.ID {
		p.Since, p.Token, p.Note, p.Owner = s.Record.Since, s.Record.Token, s.Record.Note, cmp.Or(p.Owner, s.Record.Owner)
	}
	if hasRecord := s.Record.ID == p.ID && s.Record.Owner != ""; ownvalue.Leads.IsOn(s.Holder) && !hasRecord {
		note := map[string]string{"redislock": "leader"} // in a quorum, or without the rights for hashes, nothing else says so
		maps.Copy(note, p.Note)
		p.Note = note
	}
	return p
}

// DescribeSharers adds the descriptions of readers or permit holders to info, and passes the result to callback, with the
// mutex held. This takes an extra request, which exclusive locks do not need. If the request fails, info is unchanged.
func (ins *Inspector) DescribeSharers(info Info, callback func(Info)) {
	if info.Mode == mode.Exclusive || len(info.Holders) == 0 {
		callback(info)
		return
	}
	args := []any{"mget"}
	for _, p := range info.Holders {
		args = append(args, protocol.DescriptionOf(info.Key, p.ID))
	}
	ins.senders[0].Send(&calls.Call{Args: args, Waiter: calls.Caller, Timeout: calls.QueryTimeout, Done: func(reply any, _ error) { // a quorum has no sharers
		texts, _ := reply.([]any)
		info.Holders = slices.Clone(info.Holders) // concurrent callers share the slice
		for i := range min(len(texts), len(info.Holders)) {
			if p, r := &info.Holders[i], protocol.DecodeDescription(texts[i]); r.ID == p.ID {
				p.Since, p.Token, p.Note = r.Since, cmp.Or(p.Token, r.Token), r.Note
			}
		}
		callback(info)
	}})
}

// holderParty returns the Party that holds a key with the given value.
func (ins *Inspector) holderParty(value string, left time.Duration) Party {
	id, ok := ownvalue.ManagerOf(value)
	p := Party{ID: ownvalue.ID(value), Mode: mode.Exclusive, Weight: 1, Left: left, Foreign: !ok}
	if ok {
		ins.FillIdentity(&p, id)
	}
	if ownvalue.IsChallenge(value) {
		p.Note = map[string]string{"redislock": "asked whether it is alive"}
	}
	return p
}
