package queue

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
)

// What a user of Redis is allowed to do is found out before anything has an effect: a
// claim by plain commands would set the key, be refused all that follows, and be
// refused the release as well. So the first acquisitions at a server go by script,
// which Redis refuses as a whole, until one has been carried out there.
//
// What is forbidden later is undone by plain commands, as far as these are allowed.

// plainTimeout bounds how long Redis may take over plain commands.
const plainTimeout = 2 * time.Second

// releasePlainly releases a lock without a script, which Redis has refused. Whoever
// stands in the line finds the key free when he looks. The goroutine ends by itself,
// and is joined by Close. The caller holds the mutex.
func (k *Keeper) releasePlainly(o *op) {
	t, s, refusal := o.lock, k.shardOf(o.slot()), o.err()
	o.simple, o.keeps, o.plain = false, false, true
	if o.rests || t.IsShared() || o.spares(time.Now()) { // what rests is not to be free yet
		k.released(o, refusal, time.Now())
		return
	}
	k.Running.Add(1)
	go func() {
		defer k.Running.Done()
		ctx, cancel := context.WithTimeout(context.Background(), plainTimeout)
		defer cancel()
		removed := int64(0) // as release.lua answers
		err := s.Client.Watch(ctx, func(tx *redis.Tx) error {
			if value, err := tx.Get(ctx, t.Key).Result(); err != nil || value != t.Value {
				return err
			}
			_, err := tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
				pipe.Del(ctx, t.Key)
				return nil
			})
			if err == nil {
				removed = 1
			}
			return err
		}, t.Key)
		// A claim may have begun a fence, and nobody may give it a time to live by script.
		s.Client.PExpire(ctx, t.line.slot.fence.(string), 24*time.Hour)

		k.Mu.Lock()
		defer k.ExitAndSend(context.Background(), lock.MaxUnlock)
		o.Cmd = pipeline.NewCommand()
		o.Cmd.SetVal(removed)
		if err != nil && !errors.Is(err, redis.Nil) {
			k.released(o, refusal, time.Now())
			return
		}
		k.released(o, nil, time.Now())
	}()
}
