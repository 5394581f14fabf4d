package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// whyVariant explains the settings of all our variants, which thus share one entry in the report.
const whyVariant = "The defaults, except for the option in the name."

var redislockPeer = contender{
	name: "redislock", role: ours,
	open:    openRedislock(),
	best:    always(settings{}),
	why:     "The defaults.",
	inRedis: same,
}

// directPeer hands each lock over by way of Redis.
var directPeer = contender{
	name: "redislock, no local handover", role: variant, line: true,
	open:    openRedislock(redislock.WithoutLocalHandover()),
	best:    always(settings{}),
	why:     whyVariant,
	inRedis: same,
}

// lingerPeer keeps a key for its next call.
var lingerPeer = contender{
	name: "redislock, WithLinger", role: variant, ownKeys: 1,
	open:    openWithOption(openRedislock(), redislock.WithLinger(10*time.Millisecond)),
	best:    always(settings{}),
	why:     whyVariant,
	inRedis: same,
}

// impatientPeer leaves the queue while its caller still has time.
var impatientPeer = contender{
	name: "redislock, WithWaitTimeout", role: variant, only: ofCrowd,
	open:    openWithOption(openRedislock(), redislock.WithWaitTimeout(crowdWait)),
	best:    always(settings{}),
	why:     whyVariant,
	inRedis: same,
}

// openWithOption opens peers that pass the option to each Acquire, AcquireAll and Do.
func openWithOption(open opener, option redislock.LockOption) opener {
	return func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		p, err := open(addrs, ttl, s)
		if err == nil {
			p.(interface{ addOption(redislock.LockOption) }).addOption(option)
		}
		return p, err
	}
}

type redislockProcess struct {
	client  redis.UniversalClient
	manager *redislock.LockManager
	ttl     time.Duration
	options []redislock.LockOption // of Acquire, AcquireAll and Do
}

func (p *redislockProcess) addOption(option redislock.LockOption) {
	p.options = append(p.options, option)
}

func openRedislock(options ...redislock.Option) opener {
	return func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		client, commands, err := goRedis(addrs, s)
		if err != nil {
			return nil, err
		}
		manager, err := redislock.NewLockManager(commands, options...)
		if err != nil {
			return nil, err
		}
		return &redislockProcess{client: client, manager: manager, ttl: ttl}, nil
	}
}

func (p *redislockProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	lock := p.manager.Lock(ctx, key, p.ttl, p.options...)
	return lock.Unlock, lock.Wait().Err
}

func (p *redislockProcess) Do(ctx context.Context, key string, work func() error) error {
	return p.manager.Do(ctx, key, p.ttl, func(context.Context) error { return work() }, p.options...)
}

func (p *redislockProcess) Park(ctx context.Context, key string) func() (func() error, error) {
	lock := p.manager.Lock(ctx, key, p.ttl)
	return func() (func() error, error) { return lock.Unlock, lock.Wait().Err }
}

func (p *redislockProcess) Keep(ctx context.Context, key string) (func() bool, func() error, error) {
	lock := p.manager.Lock(ctx, key, p.ttl, redislock.WithAutoRenew(time.Hour))
	return func() bool { return lock.Err() == nil }, lock.Unlock, lock.Wait().Err
}

func (p *redislockProcess) Share(ctx context.Context, key string) (func() error, error) {
	lock := p.manager.RLock(ctx, key, p.ttl)
	return lock.Unlock, lock.Wait().Err
}

func (p *redislockProcess) Permit(ctx context.Context, key string, limit int) (func() error, error) {
	lock, err := p.manager.Semaphore(key, int64(limit)).Acquire(ctx, 1, p.ttl)
	return lock.Unlock, err
}

func (p *redislockProcess) AcquireAll(ctx context.Context, keys []string) (func() error, error) {
	lock := p.manager.LockAll(ctx, keys, p.ttl, p.options...)
	return lock.Unlock, lock.Wait().Err
}

func (p *redislockProcess) Close() error {
	return errors.Join(p.manager.Close(), p.client.Close())
}
