package queue

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/pipeline"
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
	return k.clientFor(sl, patience).Do(context.Background(), args...).Result()
}

// requestOnce is like request, for a command that must not run twice without the manager's knowledge. It is called
// without the mutex.
func (k *Keeper) requestOnce(sl *slot, patience time.Duration, args []any) (any, error) {
	cmd := pipeline.NewCommand(args...)
	_ = k.clientFor(sl, patience).Process(context.Background(), cmd)
	return cmd.Result()
}

// clientFor returns a client for the slot that waits at most patience for an answer. It is called without the mutex.
func (k *Keeper) clientFor(sl *slot, patience time.Duration) redis.UniversalClient {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return pipeline.Patient(k.shardOf(sl).Client, max(patience, time.Millisecond), 0)
}
