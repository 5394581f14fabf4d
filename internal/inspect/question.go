package inspect

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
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
	s, err := q.majority()
	if err != nil && slices.Contains(q.failures, errs.ErrNoAnswer) {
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
	if id, ok := ownvalue.ManagerOf(s.Holder); ok {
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
