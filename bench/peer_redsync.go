package main

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

var redsyncPeer = contender{
	name: "redsync", role: rival, polling: true,
	open:       openRedsync,
	best:       bestRedsync,
	why:        whyPolling,
	candidates: pollingCandidates,
	inRedis:    same,
}

// bestRedsync keeps the default delay in a crowd. It is random, and finishes more jobs than a fixed one.
func bestRedsync(u use) settings {
	if u.crowded {
		return settings{}
	}
	return bestPolling(u)
}

// redsyncUntuned is redsync as a service has it that sets no delay: it waits 50 to 250 ms between tries.
var redsyncUntuned = contender{
	name: "redsync, default delay", role: variant, polling: true, only: ofService,
	open:    openRedsync,
	best:    func(u use) settings { s := bestPolling(u); s.poll = 0; return s },
	why:     "Waiters sleep for redsync's default of 50 to 250 ms between attempts.",
	inRedis: same,
}

// On a quorum, waiting for the answers of all servers, or for those of a majority.
// Those for whom it waits need time-outs, else one that hangs keeps it for seconds.
var (
	redsyncAll = contender{
		name: "redsync", role: rival, on: quorum, polling: true,
		open: openRedsyncQuorum,
		best: func(u use) settings { s := bestPolling(u); s.timeout = nodeTimeout; return s },
		why: "On a quorum, each request has a timeout of 50 ms and no retry, as the description of Redlock advises. " +
			"Otherwise every call would wait for a hung server.",
		candidates: eachWith(settings{timeout: nodeTimeout}),
		inRedis:    same,
	}
	redsyncFast = contender{
		name: "redsync, WithFailFast", role: rival, on: quorum, polling: true,
		open: openRedsyncQuorum,
		best: func(u use) settings { s := bestPolling(u); s.fast = true; return s },
		why: "It returns when a majority has answered, so it needs no timeouts. " +
			"On the remaining server, the delete can overtake the `SET`, and the key then stays until its TTL ends.",
		candidates: eachWith(settings{fast: true}),
		inRedis:    same,
	}
	redsyncDefault = contender{
		name: "redsync, go-redis' time-outs", role: variant, on: quorum, polling: true, slow: true,
		open:    openRedsyncQuorum,
		best:    bestPolling,
		why:     "The defaults of go-redis: a timeout of 5 s, and four attempts.",
		inRedis: same,
	}
)

// eachWith returns the settings that were tried for polling, on several servers.
func eachWith(s settings) (all []settings) {
	for _, s.pool = range []int{20, 64} {
		for _, s.poll = range []time.Duration{2 * time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond} {
			all = append(all, s)
		}
	}
	return all
}

// nodeTimeout is how long to wait for one of several servers.
const nodeTimeout = 50 * time.Millisecond

type redsyncProcess struct {
	clients []redis.UniversalClient
	redsync *redsync.Redsync
	options []redsync.Option
	ttl     time.Duration
}

func openRedsync(addrs []string, ttl time.Duration, s settings) (peer, error) {
	client, commands, err := goRedis(addrs, s)
	if err != nil {
		return nil, err
	}
	return newRedsync([]redis.UniversalClient{client}, redsync.New(goredis.NewPool(commands)), ttl, s), nil
}

func openRedsyncQuorum(addrs []string, ttl time.Duration, s settings) (peer, error) {
	clients := goRedisEach(addrs, s)
	var pools []redsyncredis.Pool
	for _, client := range clients {
		pools = append(pools, goredis.NewPool(client))
	}
	return newRedsync(clients, redsync.New(pools...), ttl, s), nil
}

func newRedsync(clients []redis.UniversalClient, r *redsync.Redsync, ttl time.Duration, s settings) *redsyncProcess {
	options := []redsync.Option{
		redsync.WithExpiry(ttl),
		redsync.WithTries(math.MaxInt), // the caller's context ends the wait
		redsync.WithFailFast(s.fast),
	}
	if s.poll > 0 {
		options = append(options, redsync.WithRetryDelay(s.poll))
	}
	return &redsyncProcess{clients, r, options, ttl}
}

func (p *redsyncProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	mutex := p.redsync.NewMutex(key, p.options...)
	if err := mutex.LockContext(ctx); err != nil {
		return nil, err
	}
	return func() error { return wasHeld(mutex.Unlock()) }, nil
}

func (p *redsyncProcess) Keep(ctx context.Context, key string) (func() bool, func() error, error) {
	mutex := p.redsync.NewMutex(key, p.options...)
	if err := mutex.LockContext(ctx); err != nil {
		return nil, nil, err
	}
	held, release := keepRenewed(p.ttl,
		func(ctx context.Context) error { return wasHeld(mutex.ExtendContext(ctx)) },
		func(ctx context.Context) error { return wasHeld(mutex.UnlockContext(ctx)) })
	return held, release, nil
}

// wasHeld makes one error of the two results of a call on a mutex.
func wasHeld(ok bool, err error) error {
	if !ok {
		return errors.Join(errors.New("the lock was not held"), err)
	}
	return nil
}

func (p *redsyncProcess) Close() error { return closeEach(p.clients) }
