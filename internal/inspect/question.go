package inspect

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// A query asks all servers for the state of a key, and is decided as soon as a majority agrees. It is guarded by the
// mutex.
type query struct {
	inspector      *Inspector
	key            string
	withQueue      bool // whether to list the waiters
	calls          []*calls.Call
	answers        []protocol.LockState // by server
	failures       []error              // by server; errs.ErrNoAnswer: not answered yet
	decided        bool
	infoCallbacks  []func(Info, error)               // the callbacks of Query
	stateCallbacks []func(protocol.LockState, error) // the callbacks of QueryState
}

type queryKey struct {
	key       string
	withQueue bool
}

// Query fetches the state of a key and passes it to callback, with the mutex held. Concurrent callers share the answer.
// callback may be called before Query returns. lastFailure tells a caller that stops waiting why there is no answer yet.
func (ins *Inspector) Query(key string, withQueue bool, callback func(Info, error)) (lastFailure func() error) {
	q := ins.findOrCreateQuery(key, withQueue)
	q.infoCallbacks = append(q.infoCallbacks, callback)
	q.send()
	return func() (err error) {
		for _, c := range q.calls {
			err = cmp.Or(err, c.Failure())
		}
		return err
	}
}

// QueryState is like Query, but passes the state as Redis reports it, without identities or the list of waiters.
func (ins *Inspector) QueryState(key string, callback func(protocol.LockState, error)) {
	q := ins.findOrCreateQuery(key, false)
	q.stateCallbacks = append(q.stateCallbacks, callback)
	q.send()
}

// findOrCreateQuery returns the unsent query about a key, or a new one.
func (ins *Inspector) findOrCreateQuery(key string, withQueue bool) *query {
	name := queryKey{key, withQueue}
	if q := ins.queries[name]; q != nil && !slices.ContainsFunc(q.calls, func(c *calls.Call) bool { return !c.Sent().IsZero() }) {
		return q
	}
	q := &query{
		inspector: ins, key: key, withQueue: withQueue,
		answers: make([]protocol.LockState, len(ins.senders)), failures: slices.Repeat([]error{errs.ErrNoAnswer}, len(ins.senders)),
	}
	if ins.queries == nil {
		ins.queries = make(map[queryKey]*query)
	}
	ins.queries[name] = q
	return q
}

// send sends the query, unless it has been sent already.
func (q *query) send() {
	if q.calls != nil {
		return
	}
	senders, names := q.inspector.senders, ""
	if q.withQueue {
		names = "queue"
	}
	for i := range senders {
		c := calls.Script("inspect.lua", []any{q.key, protocol.QueueOf(q.key), protocol.AboutOf(q.key), protocol.KeysOf(q.key).Sharers, protocol.DescriptionOf(q.key, "")}, names)
		c.Done = func(reply any, err error) {
			if err == nil {
				q.answers[i], err = protocol.DecodeLockState(reply)
			}
			q.failures[i] = err
			q.evaluate()
		}
		q.calls = append(q.calls, c.For(calls.Caller, calls.QueryTimeout))
	}
	for i, s := range senders {
		s.Send(q.calls[i])
	}
}

// evaluate runs the callbacks if the answers received so far decide the query.
func (q *query) evaluate() {
	if q.decided {
		return
	}
	pending := 0
	for _, err := range q.failures {
		if err == errs.ErrNoAnswer { //nolint:errorlint // the sentinel marks a server that has not answered yet
			pending++
		}
	}
	s, err := q.majority()
	if err != nil && pending > 0 {
		return
	}
	q.decided = true
	for _, callback := range q.stateCallbacks {
		callback(s, err)
	}
	if name := (queryKey{q.key, q.withQueue}); q.inspector.queries[name] == q {
		delete(q.inspector.queries, name)
	}
	if err != nil {
		q.deliver(Info{}, err)
		return
	}
	if len(q.infoCallbacks) == 0 {
		return
	}
	ids := make(map[string]bool)
	if id, _, ok := ownvalue.Parse(s.Holder); ok {
		ids[id] = true
	}
	for _, x := range s.Sharers {
		if id, _, ok := ownvalue.Parse(x.Value); ok {
			ids[id] = true
		}
	}
	for _, w := range s.Queue {
		ids[w.Manager] = true
	}
	q.inspector.Resolve(ids, func() { q.deliver(q.inspector.ToInfo(q.key, s), nil) })
}

func (q *query) deliver(info Info, err error) {
	for _, callback := range q.infoCallbacks {
		callback(info, err)
	}
}

// majority returns the state of the key on a majority of servers, or on the only server. It returns an error if the
// answers are inconclusive.
func (q *query) majority() (protocol.LockState, error) {
	need := len(q.answers)/2 + 1
	count, answered := make(map[string][]protocol.LockState), 0
	var last protocol.LockState
	maxCount := 0
	for i, s := range q.answers {
		if q.failures[i] != nil {
			continue
		}
		answered++
		last = s
		if s.Held {
			count[s.Holder] = append(count[s.Holder], s)
			maxCount = max(maxCount, len(count[s.Holder]))
		}
	}
	for _, all := range count {
		if len(all) < need {
			continue
		}
		// The lock lasts for as long as a majority of servers has it.
		slices.SortFunc(all, func(a, b protocol.LockState) int {
			return cmp.Compare(protocol.ComparableLease(b.Remaining), protocol.ComparableLease(a.Remaining))
		})
		s := all[need-1]
		for _, other := range all {
			if s.Record.ID != ownvalue.ID(s.Holder) {
				s.Record = other.Record
			}
		}
		return s, nil
	}
	if answered >= need && maxCount+len(q.answers)-answered < need {
		last.Held, last.Holder, last.Remaining = false, "", 0 // a minority of servers may still have the key
		return last, nil
	}
	return protocol.LockState{}, q.noMajorityError(answered)
}

// noMajorityError returns an error that explains why the holder cannot be determined.
func (q *query) noMajorityError(answered int) error {
	if len(q.failures) == 1 {
		return q.failures[0]
	}
	reasons := []error{fmt.Errorf("no majority: %d of %d nodes answered", answered, len(q.failures))}
	for i, err := range q.failures {
		switch s := q.answers[i]; {
		case err != nil:
		case s.Held:
			err = fmt.Errorf("held by %s", ownvalue.ID(s.Holder))
		default:
			err = errors.New("free")
		}
		reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(q.failures), err))
	}
	return errs.Causes(reasons...)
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
		for _, x := range s.Sharers {
			if protocol.IsBroken(x.Value) {
				continue // the broken holder's share will soon be free
			}
			p := ins.holderParty(x.Value, x.Remaining)
			p.Mode, p.Weight = info.Mode, x.Weight
			if strings.HasSuffix(s.Holder, "."+x.Value) { // Redis keeps only the first sharer's token
				p.Token = s.Token
			}
			info.Holders = append(info.Holders, p)
		}
	case s.Held:
		p := ins.holderParty(s.Holder, s.Remaining)
		if !p.Foreign && s.Record.ID == p.ID {
			p.Since, p.Token, p.Note = s.Record.Since, s.Record.Token, s.Record.Note
			if p.Owner == "" {
				p.Owner = s.Record.Owner
			}
		}
		if hasRecord := s.Record.ID == p.ID && s.Record.Owner != ""; ownvalue.Leads.IsOn(s.Holder) && !hasRecord {
			note := map[string]string{"redislock": "leader"} // in a quorum, or without the rights for hashes, nothing else says so
			maps.Copy(note, p.Note)
			p.Note = note
		}
		info.Mode, info.Holders = p.Mode, []Party{p}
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
	p := Party{ID: ownvalue.ID(value), Mode: mode.Exclusive, Weight: 1, Left: left}
	id, _, ok := ownvalue.Parse(value)
	p.Foreign = !ok
	if ok {
		ins.FillIdentity(&p, id)
	}
	return p
}
