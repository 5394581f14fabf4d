package survey

import (
	"time"

	"github.com/redislock/redislock"
)

// State is the JSON form of an Info. The command prints it with --json, and the page serves it as locks.json. Its
// fields are stable, because scripts read them.
type State struct {
	Key      string    `json:"key"` // see Key
	Free     bool      `json:"free"`
	Mode     string    `json:"mode"`
	Limit    int64     `json:"limit,omitempty"`        // how many permits there are
	For      *float64  `json:"held_seconds,omitempty"` // see Lock.For
	Holders  []Party   `json:"holders"`
	Queue    []Party   `json:"queue,omitempty"` // the first 100 waiters; omitted in lists of locks
	Waiting  int       `json:"waiting"`
	Proclaim string    `json:"proclaim,omitempty"` // the value that the leader has proclaimed
	At       time.Time `json:"at"`

	KeyBase64  string  `json:"key_base64,omitempty"`        // see Key
	KeyDisplay string  `json:"key_display,omitempty"`       // see Key
	FreeIn     float64 `json:"free_in_seconds,omitempty"`   // see redislock.Info.FreeIn
	MinHoldID  string  `json:"min_hold_id,omitempty"`       // see redislock.Info.MinHoldID
	PausedFor  float64 `json:"paused_seconds,omitempty"`    // for how much longer the restart guard holds back the holder
	AtLeast    bool    `json:"held_at_least,omitempty"`     // see Lock.AtLeast
	Leader     bool    `json:"leader,omitempty"`            // see Lock.Leader
	Deadlock   bool    `json:"possible_deadlock,omitempty"` // see Graph.IsDeadlocked

	WaitingUnknown bool `json:"waiting_unknown,omitempty"` // see Lock.WaitingUnknown
	PauseUnknown   bool `json:"pause_unknown,omitempty"`   // the restart guard may hold new locks back, although PausedFor is 0
}

// Party is the JSON form of a holder or a waiter.
type Party struct {
	ID      string            `json:"id"`
	Owner   string            `json:"owner,omitempty"`
	Host    string            `json:"host,omitempty"`
	PID     int               `json:"pid,omitempty"`
	Note    map[string]string `json:"note,omitempty"`
	Mode    string            `json:"mode"`
	Weight  int64             `json:"weight"`
	Since   *time.Time        `json:"since,omitempty"`
	Left    *float64          `json:"left_seconds,omitempty"` // a holder's remaining lease; nil if it never expires
	Token   int64             `json:"token,omitempty"`
	Foreign bool              `json:"foreign,omitempty"`
}

// StateOf returns the JSON form of an Info.
func StateOf(info redislock.Info) State {
	key := KeyOf(info.Key)
	s := State{
		Key: key.Key, KeyBase64: key.KeyBase64, KeyDisplay: key.KeyDisplay,
		Free: info.Free, FreeIn: info.FreeIn.Seconds(), MinHoldID: info.MinHoldID, Mode: info.Mode.String(), Limit: info.Limit,
		Holders: Parties(info.Holders), Queue: Parties(info.Queue), Waiting: info.QueueLen, At: info.At,
	}
	for _, p := range info.Holders {
		s.PausedFor = max(s.PausedFor, heldBackFor(info, p).Seconds())
	}
	for i := range s.Queue {
		s.Queue[i].Left = nil // a waiter has no lease
	}
	if held, atLeast := HeldFor(info); held > 0 {
		seconds := held.Seconds()
		s.For, s.AtLeast = &seconds, atLeast
	}
	return s
}

// heldBackFor returns for how much longer the restart guard holds back a caller that has the key.
func heldBackFor(info redislock.Info, p redislock.Party) time.Duration {
	if p.Note["restart guard"] == "" {
		return 0
	}
	return max(p.Since.Sub(info.At), 0)
}

// State returns the JSON form of the lock.
func (l *Lock) State() State {
	s := StateOf(l.Info)
	seconds := l.For.Seconds()
	s.For, s.AtLeast, s.Leader, s.WaitingUnknown = &seconds, l.AtLeast, l.Leader, l.WaitingUnknown
	return s
}

// Parties returns the JSON form of holders.
func Parties(of []redislock.Party) []Party {
	all := make([]Party, len(of))
	for i, p := range of {
		all[i] = Party{
			ID: p.ID, Owner: p.Owner, Host: p.Host, PID: p.PID, Note: p.Note,
			Mode: p.Mode.String(), Weight: p.Weight, Token: p.Token, Foreign: p.Foreign,
		}
		if !p.Since.IsZero() {
			all[i].Since = &p.Since
		}
		if p.Left >= 0 {
			seconds := p.Left.Seconds()
			all[i].Left = &seconds
		}
	}
	return all
}
