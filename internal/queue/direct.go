package queue

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/home"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// askUntil calls ask repeatedly in a new goroutine until heard returns false. It calls ask without the mutex and heard
// with it. Because a connection may have gone silent, the first attempt has patience to get an answer, and each later
// one twice as long as the one before.
func (k *Keeper) askUntil(patience time.Duration, ask func(patience time.Duration) (any, error), heard func(sent time.Time, v any, err error) (again bool)) {
	k.Running.Add(1) // so that Close joins it
	go func() {
		defer k.Running.Done()
		for attempt := 0; ; attempt++ {
			sent := time.Now()
			v, err := ask(min(pipeline.MaxAnswerTime, min(pipeline.MaxAnswerTime, patience)<<min(attempt, 10)))
			k.Mu.Lock()
			again, sendRest := heard(sent, v, err), k.SendRest
			k.Exit()
			if !again {
				if sendRest != nil { // nobody else sends the requests that heard submitted
					sendRest()
				}
				return
			}
			time.Sleep(pipeline.Backoff(attempt))
		}
	}()
}

// request sends one command outside any batch; the client may resend it. A connection gets the given time to answer, or
// less if the client's timeout is shorter. It is called without the mutex.
func (k *Keeper) request(sl *slot, patience time.Duration, args []any) (any, error) {
	return bounded(k.clientFor(sl, patience), patience, redis.NewCmd(context.Background(), args...))
}

// requestOnce is like request, for a command that must not run twice without the manager's knowledge. It is called
// without the mutex.
func (k *Keeper) requestOnce(sl *slot, patience time.Duration, args []any) (any, error) {
	client, cmd := k.clientFor(sl, patience), pipeline.NewCommand(args...)
	if _, ok := client.(*redis.Client); !ok {
		return bounded(client, patience, cmd)
	}
	_ = client.Process(context.Background(), cmd) // its time-outs are ours, and it does not retry
	return cmd.Result()
}

// A command is what bounded sends.
type command interface {
	redis.Cmder
	Result() (any, error)
}

// bounded sends a command, and gives up on it if the client takes longer than a new connection and an answer would with
// that patience. Neither a client's retries can be limited, nor the time-outs of a cluster's or a wrapped client.
func bounded(client redis.UniversalClient, patience time.Duration, cmd command) (any, error) {
	const roundTrips = 6
	most := min(roundTrips*max(patience, time.Millisecond), pipeline.MaxCallTime)
	ctx, cancel := context.WithTimeout(context.Background(), most)
	defer cancel()
	var err error
	if !home.Joins(ctx, func() { err = client.Process(ctx, cmd) }) || err != nil && !protocol.IsAnswer(err) && ctx.Err() != nil {
		return nil, fault.NoAnswerWithin(most)
	}
	return cmd.Result()
}

// clientFor returns a client for the slot that waits at most patience for an answer. It is called without the mutex.
func (k *Keeper) clientFor(sl *slot, patience time.Duration) redis.UniversalClient {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return pipeline.Patient(k.shardOf(sl).Client, max(patience, time.Millisecond), 0)
}
