package queue

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/pipeline"
)

// askUntil has Redis asked again and again until heard, which is called with the mutex held, tells that this
// will do. A connection may have gone silent: the first is given patience to answer, and each after it
// twice as long.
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
				if sendRest != nil { // nobody else sends what has followed from it
					sendRest()
				}
				return
			}
			time.Sleep(pipeline.Backoff(attempt))
		}
	}()
}

// request has Redis carry out one command that goes by itself, and may be sent again by the
// client. A connection gets the given time to answer, or less if the client gives it less. It
// is called without the mutex.
func (k *Keeper) request(sl *slot, patience time.Duration, args []any) (any, error) {
	return k.clientFor(sl, patience).Do(context.Background(), args...).Result()
}

// requestOnce is request for what is not to be carried out twice without the manager's knowledge.
func (k *Keeper) requestOnce(sl *slot, patience time.Duration, args []any) (any, error) {
	cmd := pipeline.NewCommand(args...)
	_ = k.clientFor(sl, patience).Process(context.Background(), cmd)
	return cmd.Result()
}

func (k *Keeper) clientFor(sl *slot, patience time.Duration) redis.UniversalClient {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return pipeline.Patient(k.shardOf(sl).Client, max(patience, time.Millisecond), 0)
}
