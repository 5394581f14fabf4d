package leader

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// noRecord stores no leader record. A quorum uses it, because its nodes cannot keep a common record.
type noRecord struct{}

func (noRecord) proclaim(*lock.Lock, <-chan struct{}) {}

func (noRecord) subscribe(string) (<-chan struct{}, func()) { return nil, func() {} }

func (noRecord) read(context.Context, string, string) (observation, error) {
	return observation{}, errs.Invalid("a quorum has no record of who leads")
}

// redisRecord is the leader record that is stored beside the key.
type redisRecord struct {
	*lock.Table
	sender    *calls.Sender
	inspector *inspect.Inspector
}

// subscribe listens for what proclaim.lua publishes about the key. changes receives a value whenever the leader may
// have changed.
func (r *redisRecord) subscribe(key string) (changes <-chan struct{}, stop func()) {
	return r.Follow(key, protocol.AboutOf(key))
}

// recordFields are the fields of the record that leader.lua returns, in this order.
var recordFields = []any{"id", "since", "token", "owner", "host", "pid", "proclaim"}

// recordScript returns the call of a script on a lock's key and its record.
func recordScript(name, key string, args ...any) *calls.Call {
	return calls.Script(name, []any{key, protocol.AboutOf(key)}, args...)
}

func (r *redisRecord) read(ctx context.Context, verb, key string) (observation, error) {
	if _, err := r.Parse(ctx, verb, key, time.Millisecond, nil); err != nil {
		return observation{}, err
	}
	if r.Serving.Err() != nil {
		return observation{}, errs.ErrClosed
	}
	reply, err := r.sender.Do(ctx, recordScript("leader.lua", r.KeyOf(key), recordFields...).For(calls.Caller, calls.QueryTimeout))
	if protocol.Classify(err) == protocol.Empty {
		return observation{}, nil
	}
	if err != nil {
		return observation{}, err
	}
	parts, _ := reply.([]any)
	return decodeLeader(parts)
}

// decodeLeader decodes the reply of leader.lua.
func decodeLeader(reply []any) (observation, error) {
	if len(reply) != 2+len(recordFields) {
		return observation{}, fmt.Errorf("unexpected reply of %d parts", len(reply))
	}
	value, _ := reply[0].(string)
	left, _ := reply[1].(int64)
	var record [7]string
	for i := range record {
		record[i], _ = reply[2+i].(string)
	}
	seen := observation{left: time.Duration(left) * time.Millisecond}
	if _, _, ours := ownvalue.Parse(value); !ours { // the key is another program's, shared, broken, or in a minimum hold
		return seen, nil
	}
	// A holder with a note has a record too, but only a leader's has the field "proclaim", which may be empty.
	if _, proclaims := reply[len(reply)-1].(string); !proclaims || record[0] != ownvalue.ID(value) {
		seen.pending = true
		return seen, nil
	}
	leader := &seen.Leader
	leader.Party = inspect.Party{ID: record[0], Mode: mode.Exclusive, Weight: 1, Left: seen.left}
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 64)
		return n
	}
	leader.Token = number(record[2])
	if since := number(record[1]); since > 0 { // 0 if scripts cannot read the server's clock
		leader.Since = time.UnixMilli(since)
	}
	leader.Owner, leader.Host, leader.PID = record[3], record[4], int(number(record[5]))
	leader.Value = record[6]
	return seen, nil
}

// proclaim maintains the leader record from the acquisition until the lock is released or the manager is closed, and
// then updates it one last time. It runs in its own goroutine, so that it delays neither this leader nor the next.
func (r *redisRecord) proclaim(l *lock.Lock, released <-chan struct{}) {
	began := time.Now()
	r.Mu.Lock()
	self := r.inspector.Identity()
	r.Mu.Unlock()
	var pause time.Duration // the backoff after the last failed write; 0 after a success
	for ended, last := l.Done(), false; ; {
		wait := l.TTL
		if err := r.putRecord(l, self, time.Since(began)); err == nil {
			pause = 0
		} else {
			if pause == 0 {
				r.Log.Warn("redislock: cannot tell others who leads, retrying", "key", l.Key, "cause", err)
			}
			pause, wait = pipeline.NextPause(pause), l.TTL/lock.RenewalsPerTTL
			if !protocol.IsDenied(err) {
				wait = min(wait, pause)
			}
		}
		if last {
			return
		}
		for again := time.After(wait); again != nil && !last; {
			select {
			case <-again:
				again = nil
			case <-ended:
				ended = nil
				if errors.Is(l.Err(), errs.ErrLost) { // publish a loss at once, before the function returns
					again = nil
				}
			case <-released:
				last = true
			case <-r.Quit.Done():
				last = true
			}
		}
	}
}

// recordLifetimeInTTLs is how many lock TTLs the leader record outlives its last write. It is written once per TTL.
const recordLifetimeInTTLs = 3

func (r *redisRecord) putRecord(l *lock.Lock, by protocol.Identity, led time.Duration) error {
	held := l.View()
	c := recordScript("proclaim.lua", l.Key, held.Value, ownvalue.ID(held.Value), recordLifetimeInTTLs*l.TTL.Milliseconds(), led.Milliseconds(),
		"token", held.Token, "owner", by.Owner, "host", by.Host, "pid", by.PID, "proclaim", l.Options.Proclaim)
	_, err := r.sender.Do(context.Background(), c.For(calls.Lease, calls.QueryTimeout))
	return err
}
