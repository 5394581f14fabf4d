package leader

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/home"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/mode"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
)

// nowhere is the record of a quorum, whose nodes cannot keep one together.
type nowhere struct{}

func (nowhere) proclaim(*lock.Lock, <-chan struct{}) {}

func (nowhere) hearOfLeaders(string) (<-chan struct{}, func()) { return nil, func() {} }

func (nowhere) read(context.Context, string, string) (Leader, error) {
	return Leader{}, fault.Invalid("a quorum has no record of who leads")
}

// inRedis is the record that is kept beside the key.
type inRedis struct {
	*lock.Book
	client redis.UniversalClient
	desk   *inspect.Desk
}

// hearOfLeaders subscribes to what proclaim.lua publishes about the key. news receives a value whenever the leader may
// have changed. stop ends the goroutine, which Close waits for.
func (r *inRedis) hearOfLeaders(key string) (news <-chan struct{}, stop func()) {
	heard := make(chan struct{}, 1)
	wanted, stop := context.WithCancel(r.Quit)
	r.InBackground(func() {
		for pause := pipeline.MinPause; wanted.Err() == nil; pause = pipeline.NextPause(pause) {
			if pubsub.Hear(wanted, pipeline.Patient(r.client, pipeline.MaxAnswerTime, 0), protocol.AboutOf(key), pipeline.MaxPause, func(_ *redis.PubSub, message any) {
				if _, isPong := message.(*redis.Pong); isPong {
					return
				}
				select {
				case heard <- struct{}{}:
				default:
				}
			}) {
				pause = pipeline.MinPause
			}
			select {
			case <-time.After(pause):
			case <-wanted.Done():
			}
		}
	})
	return heard, stop
}

var (
	proclaimScript = redis.NewScript(protocol.TextOf("proclaim.lua"))
	leaderScript   = redis.NewScript(protocol.TextOf("leader.lua"))

	// recordFields are those of the record that leader.lua is asked for, in this order.
	recordFields = []any{"id", "since", "token", "owner", "host", "pid", "proclaim"}
)

// read asks Redis who leads. The zero Leader is nobody.
func (r *inRedis) read(ctx context.Context, verb, key string) (Leader, error) {
	if _, err := r.Parse(ctx, verb, key, time.Millisecond, nil); err != nil {
		return Leader{}, err
	}
	if r.Serving.Err() != nil {
		return Leader{}, fault.ErrClosed
	}
	within, cancel := context.WithTimeout(ctx, lock.MaxTry)
	defer cancel()
	name := r.Opts.Prefix + key
	var reply []any
	var failure error
	if !home.Joins(within, func() {
		reply, failure = pipeline.Persist(within, r.client, func() ([]any, error) {
			return leaderScript.Run(within, pipeline.Patient(r.client, pipeline.MaxAnswerTime, 0), []string{name, protocol.AboutOf(name)}, recordFields...).Slice()
		})
	}) || failure != nil && fault.HasEnded(within) { // else nobody may look at them
		if ctx.Err() != nil {
			return Leader{}, fault.OfContext(ctx, nil)
		}
		return Leader{}, fault.NoAnswerWithin(lock.MaxTry)
	}
	if errors.Is(failure, redis.Nil) {
		return Leader{}, nil
	}
	if failure != nil {
		return Leader{}, protocol.WithoutRequest(failure)
	}
	return readLeader(reply)
}

// readLeader reads what leader.lua has replied.
func readLeader(reply []any) (Leader, error) {
	if len(reply) != 2+len(recordFields) {
		return Leader{}, fmt.Errorf("unexpected reply of %d parts", len(reply))
	}
	value, _ := reply[0].(string)
	left, _ := reply[1].(int64)
	var record [7]string
	for i := range record {
		record[i], _ = reply[2+i].(string)
	}
	_, _, ours := ownvalue.Parse(value)
	leader := Leader{Party: inspect.Party{
		ID: ownvalue.ID(value), Mode: mode.Exclusive, Weight: 1, Left: time.Duration(left) * time.Millisecond, Foreign: !ours,
	}}
	if !ours || record[0] != leader.ID {
		return leader, nil
	}
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 64)
		return n
	}
	leader.Since, leader.Token = time.UnixMilli(number(record[1])), number(record[2])
	leader.Owner, leader.Host, leader.PID = record[3], record[4], int(number(record[5]))
	leader.Value = record[6]
	return leader, nil
}

// proclaim maintains the leader record from the acquisition until the lock is released or the manager is closed, and
// then updates it one last time. It runs on its own, so that neither the leader's work nor the next leader waits for
// it.
func (r *inRedis) proclaim(l *lock.Lock, released <-chan struct{}) {
	began := time.Now()
	r.Mu.Lock()
	self := r.desk.Identity()
	r.Mu.Unlock()
	failed := false
	for last := false; ; {
		wait := l.TTL
		if err := r.putRecord(l, self, time.Since(began)); err != nil {
			wait /= lock.RenewShare
			if !failed {
				r.Log.Warn("redislock: cannot tell others who leads, tries again", "key", l.Key, "cause", err)
			}
			failed = true
		}
		if last {
			return
		}
		select {
		case <-time.After(wait):
		case <-released:
			last = true
		case <-r.Quit.Done():
			last = true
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
	_, err := pipeline.Within(pipeline.MaxCallTime, func() (any, error) {
		return proclaimScript.Run(ctx, pipeline.Patient(r.client, pipeline.MaxAnswerTime, 0), []string{l.Key, protocol.AboutOf(l.Key)},
			value, ownvalue.ID(value), recordTTLs*l.TTL.Milliseconds(), led.Milliseconds(),
			"token", l.View().Token, "owner", by.Owner, "host", by.Host, "pid", by.PID, "proclaim", l.Options.Proclaim).Result()
	})
	return protocol.WithoutRequest(err)
}
