package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/test/chaos/history"
)

const (
	crowd    = 100        // waiters of the worker that is frozen
	follower = "follower" // the owner value of the live waiter behind them

	// frozenFor outlasts a lease and the challenges to both managers of a worker.
	frozenFor = 4 * time.Second
)

// freezeCrowd freezes a worker until its waiters are skipped on all keys. The delay is measured on a key of its own, where
// none of the exceptions in docs/limits.md applies: one manager is silent, and one live waiter stays behind it.
func freezeCrowd(e *episode) {
	key, slot, workers := e.key(), e.below(slots), e.current()
	frozen, live := workers[slot], workers[(slot+1)%slots]
	name, master := fmt.Sprintf("{%s}-crowded-%d", key, e.below(1<<62)), e.site.master(key)
	var line []redis.Z
	awaitLine := func(n int) error {
		return until("the crowd stands in line", func(ctx context.Context) (err error) {
			if line, err = master.admin.ZRangeWithScores(ctx, protocol.QueueOf(name), 0, -1).Result(); err == nil && len(line) != n {
				err = fmt.Errorf("%d of %d waiters do", len(line), n)
			}
			return err
		})
	}
	awaitHolder := func(want string) error {
		return until("the crowded key moves on", func(ctx context.Context) error {
			if value, err := master.admin.Get(ctx, name).Result(); value != want || err != nil && err != redis.Nil {
				return fmt.Errorf("it has the value %q, not %q (%v)", value, want, err)
			}
			return nil
		})
	}
	release := func(value string) {
		e.must(until("the crowded key is released", func(context.Context) error { return master.tell(e.releaseOf(name, value, key)...) }))
	}

	e.must(until("the gate is closed", func(ctx context.Context) error { return master.admin.Set(ctx, name, gate, parkedTTL).Err() }))
	tell([]*process{frozen}, "crowd "+name)
	e.must(awaitLine(crowd))
	places := line
	tell([]*process{live}, "follow "+name)
	e.must(awaitLine(crowd + 1))

	e.whileStopped(frozen, func() {
		thaw := time.After(frozenFor)
		e.must(platform.Stop(frozen.cmd.Process)) // waits until the signal has taken effect
		began := history.Now()
		release(gate)
		err := awaitHolder(follower)
		e.judge("G4", "frozen crowd", err == nil, "%v", err)
		e.log.Add(history.Event{Kind: history.Delayed, Key: key, Target: frozen.name, TTL: int64(maxTTL), Took: history.Now() - began})
		<-thaw
	})

	err := awaitLine(crowd)
	e.judge("G4", "frozen crowd", err == nil && slices.Equal(line, places), "after the thaw the line is %v, not %v (%v)", line, places, err)
	release(follower)
	err = awaitHolder("")
	e.judge("G5", "frozen crowd", err == nil, "%v", err)
}
