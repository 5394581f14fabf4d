package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// nowhere is the record of a quorum, whose nodes cannot keep one together.
type nowhere struct{}

func (nowhere) proclaim(*lock.Lock, <-chan struct{}) {}

func (nowhere) hearOfLeaders(string) (<-chan struct{}, func()) { return nil, func() {} }

func (nowhere) read(context.Context, string, string) (sighting, error) {
	return sighting{}, errs.Invalid("a quorum has no record of who leads")
}

// inRedis is the record that is kept beside the key.
type inRedis struct {
	*lock.Table
	client    redis.UniversalClient
	inspector *inspect.Inspector
}

// hearOfLeaders subscribes to what proclaim.lua publishes about the key. news receives a value whenever the leader may
// have changed.
func (r *inRedis) hearOfLeaders(key string) (news <-chan struct{}, stop func()) {
	return r.Follow(key, protocol.AboutOf(key))
}

// recordFields are those of the record that leader.lua is asked for, in this order.
var recordFields = []any{"id", "since", "token", "owner", "host", "pid", "proclaim"}

// run runs a script on a lock's key and its record.
func (r *inRedis) run(ctx context.Context, script, key string, args ...any) (any, error) {
	client, known := pipeline.Patient(r.client, pipeline.MaxAnswerTime, 0), true
	return pipeline.Script(&known, func(known bool) (any, error) {
		return client.Do(ctx, slices.Concat(protocol.Eval(script, known), []any{2, key, protocol.AboutOf(key)}, args)...).Result()
	})
}

// read asks Redis who leads.
func (r *inRedis) read(ctx context.Context, verb, key string) (sighting, error) {
	if _, err := r.Parse(ctx, verb, key, time.Millisecond, nil); err != nil {
		return sighting{}, err
	}
	if r.Serving.Err() != nil {
		return sighting{}, errs.ErrClosed
	}
	name := r.KeyOf(key)
	policy := pipeline.Policy{Resend: r.client, WaitOut: lock.MaxTry, Within: lock.MaxTry}
	reply, failure := pipeline.Call(ctx, policy, func(ctx context.Context) ([]any, error) {
		return redis.NewCmdResult(r.run(ctx, "leader.lua", name, recordFields...)).Slice()
	})
	if errors.Is(failure, redis.Nil) {
		return sighting{}, nil
	}
	if failure != nil {
		return sighting{}, protocol.RedactArgs(failure)
	}
	return readLeader(reply)
}

// readLeader reads what leader.lua has replied.
func readLeader(reply []any) (sighting, error) {
	if len(reply) != 2+len(recordFields) {
		return sighting{}, fmt.Errorf("unexpected reply of %d parts", len(reply))
	}
	value, _ := reply[0].(string)
	left, _ := reply[1].(int64)
	var record [7]string
	for i := range record {
		record[i], _ = reply[2+i].(string)
	}
	seen := sighting{left: time.Duration(left) * time.Millisecond}
	if _, _, ours := ownvalue.Parse(value); !ours { // another program's, shared, broken, or in a minimum hold
		return seen, nil
	}
	// A holder with a note has a record too, but only a leader proclaims, if only the empty text.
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
	if since := number(record[1]); since > 0 { // else scripts cannot read the server's clock
		leader.Since = time.UnixMilli(since)
	}
	leader.Owner, leader.Host, leader.PID = record[3], record[4], int(number(record[5]))
	leader.Value = record[6]
	return seen, nil
}

// proclaim maintains the leader record from the acquisition until the lock is released or the manager is closed, and
// then updates it one last time. It runs on its own, so that neither the leader's work nor the next leader waits for
// it.
func (r *inRedis) proclaim(l *lock.Lock, released <-chan struct{}) {
	began := time.Now()
	r.Mu.Lock()
	self := r.inspector.Identity()
	r.Mu.Unlock()
	var pause time.Duration // after the last failure; 0 after a success
	for ended, last := l.Done(), false; ; {
		wait := l.TTL
		if err := r.putRecord(l, self, time.Since(began)); err == nil {
			pause = 0
		} else {
			if pause == 0 {
				r.Log.Warn("redislock: cannot tell others who leads, tries again", "key", l.Key, "cause", err)
			}
			pause, wait = pipeline.NextPause(pause), l.TTL/lock.RenewShare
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
				if ended = nil; errors.Is(l.Err(), errs.ErrLost) { // followers need not wait for the function to return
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

// recordTTLs is how long the record of who leads is kept after it was last written, in TTLs
// of the lock. It is written in each TTL.
const recordTTLs = 3

func (r *inRedis) putRecord(l *lock.Lock, by protocol.Identity, led time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), pipeline.MaxAnswerTime)
	defer cancel()
	value := l.View().Value
	_, err := pipeline.Call(context.Background(), pipeline.Policy{Within: pipeline.MaxCallTime}, func(context.Context) (any, error) {
		return r.run(ctx, "proclaim.lua", l.Key, value, ownvalue.ID(value), recordTTLs*l.TTL.Milliseconds(), led.Milliseconds(),
			"token", l.View().Token, "owner", by.Owner, "host", by.Host, "pid", by.PID, "proclaim", l.Options.Proclaim)
	})
	return protocol.RedactArgs(err)
}
