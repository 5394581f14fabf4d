package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// A transfer locks two accounts. A caller of LockAll keeps the first while it waits for the second, which blocks others.
// A caller that polls for both at once holds nothing while it waits.

const (
	accounts     = 20
	transferWait = time.Second            // after which a transfer is given up; one that has its keys by then finishes
	shortWait    = 100 * time.Millisecond // the wait timeout of sheddingPeer
)

var transferring = crowding{managers: 4, work: 20 * time.Millisecond, settle: 2 * time.Second, watch: 6 * time.Second}

// transferRates are a moderate and a high number of transfers a second.
var transferRates = []int{100, 250}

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

// sheddingPeer gives a transfer up early, so that its queues stay short.
var sheddingPeer = contender{
	name: "redislock, short wait", role: variant, only: ofTransfers,
	open:    openWithOption(openRedislock(), redislock.WithWaitTimeout(shortWait)),
	best:    always(settings{}),
	why:     fmt.Sprintf("`LockAll` has a `WithWaitTimeout` of %v. A transfer that times out is given up, and not tried again.", shortWait),
	inRedis: same,
}

// tryingPeers call TryLockAll in a loop. The best pause depends on the machine, so each run tries a few.
var tryingPeers = []contender{trying(5 * time.Millisecond), trying(15 * time.Millisecond), trying(50 * time.Millisecond)}

func trying(pause time.Duration) contender {
	return contender{
		name: fmt.Sprint("redislock, TryLockAll every ", pause), role: variant, polling: true, only: ofTransfers,
		open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
			p, err := redislockPeer.open(addrs, ttl, s)
			if err != nil {
				return nil, err
			}
			return tryingProcess{p.(*redislockProcess), s}, nil
		},
		best:    always(settings{poll: pause}),
		why:     "The summary shows the loop that gave up the fewest transfers at the high rate, or among equals that with the shortest pause.",
		inRedis: same,
	}
}

// bestTrying returns the name of the one of tryingPeers that the summary shows.
func (s samples) bestTrying() string {
	var names []string
	for _, c := range tryingPeers {
		names = append(names, c.name)
	}
	return cmp.Or(s.least(transfersName(slices.Max(transferRates)), "timed-out", names...), names[0])
}

type tryingProcess struct {
	*redislockProcess
	settings settings
}

func (p tryingProcess) AcquireAll(ctx context.Context, keys []string) (func() error, error) {
	var lock *redislock.Lock
	err := p.settings.retry(ctx, func() (ok bool, err error) {
		lock, err = p.manager.TryLockAll(ctx, keys, p.ttl)
		if errors.Is(err, redislock.ErrNotAcquired) {
			return false, nil
		}
		return err == nil, err
	})
	if err != nil {
		return nil, err
	}
	return lock.Unlock, nil
}
