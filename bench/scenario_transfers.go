package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// A transfer locks two accounts. A caller of LockAll keeps the first while it waits for the second, which blocks others.
// A caller that polls for both at once holds nothing while it waits, nor at first does one with WithYield.

const (
	accounts     = 20
	transferWait = time.Second            // after which a transfer is given up; one that has its keys by then finishes
	shortWait    = 100 * time.Millisecond // the wait timeout of sheddingPeer
)

var transferring = crowding{managers: 4, work: 20 * time.Millisecond, settle: 2 * time.Second, watch: 6 * time.Second}

// transferRates are a moderate, a high and a very high number of transfers a second.
var transferRates = []int{100, 250, 300}

func transfersName(rate int) string { return fmt.Sprint(ofTransfers, "/", rate) }

// transfers has transfers between random accounts arrive at a rate. Unlike the demands of a crowd, the rates are not
// measured at once: the polling at one would slow the other down.
func transfers(rate int, quick bool) scenario {
	c := transferring
	if quick {
		c.settle, c.watch = 0, time.Second
	}
	l := load{rate: float64(rate), hotRate: float64(rate), hotKeys: accounts, inPairs: true, hold: c.work, maxWait: transferWait}
	return scenario{
		name: transfersName(rate), rounds: 1, limit: time.Minute,
		use: use{processes: c.managers, ttl: ttl, arriving: true},
		takes: func(c contender) bool {
			isBsm := c.role == rival && strings.HasPrefix(c.name, bsmPeer.name) // in a trial, its settings follow
			return c.role == ours || c.only == ofTransfers || isBsm
		},
		measure: func(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
			requests := l.plan(uint64(b.round), len(peers), c.settle+c.watch)
			spent, err := b.spentOn(ctx, l, peers, requests)
			if err != nil {
				return nil, err
			}
			f := c.count(requests)
			_, _, givenUp := waits(requests)
			spent.record(f, len(requests)-givenUp)
			watched, _, givenUp := waits(slices.DeleteFunc(requests, func(r request) bool { return r.at < c.settle }))
			f["timed-out"] = float64(givenUp)
			for _, p := range percentiles {
				f[waitFigure("hot", p)] = micros(percentile(watched, p))
			}
			return f, nil
		},
	}
}

// yieldingPeer releases the first account while it waits for the second.
var yieldingPeer = contender{
	name: "redislock, WithYield", role: variant, only: ofTransfers,
	open:    openWithOption(openRedislock(), redislock.WithYield()),
	best:    always(settings{}),
	why:     whyVariant,
	inRedis: same,
}

// sheddingPeer gives a transfer up early, so that its queues stay short.
var sheddingPeer = contender{
	name: "redislock, short wait", role: variant, only: ofTransfers,
	open:    openWithOption(openRedislock(), redislock.WithWaitTimeout(shortWait)),
	best:    always(settings{}),
	why:     fmt.Sprintf("`LockAll` has a `WithWaitTimeout` of %v. A transfer that times out is given up, and not tried again.", shortWait),
	inRedis: same,
}
