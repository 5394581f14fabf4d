//go:build earlier

package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
)

// An earlier build of the library, as a module of another name, takes part beside today's:
// earlier.sh makes that module. Only what has always been there is called.

func init() {
	onCluster := earlierPeer
	onCluster.on = cluster
	earlierBuilds = []contender{earlierPeer, onCluster, earlierQuorum}
}

var (
	earlierPeer = contender{
		name: earlierName, role: former,
		open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
			client, commands, err := goRedis(addrs, s)
			if err != nil {
				return nil, err
			}
			manager, err := redislock.NewLockManager(commands)
			return &earlierProcess{[]redis.UniversalClient{client}, manager, ttl}, err
		},
		best:    redislockPeer.best,
		inRedis: same,
	}
	earlierQuorum = contender{
		name: earlierName, role: former, on: quorum,
		open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
			clients := goRedisEach(addrs, s)
			manager, err := redislock.NewQuorumManager(clients)
			return &earlierProcess{clients, manager, ttl}, err
		},
		best:    redislockPeer.best,
		inRedis: same,
	}
)

type earlierProcess struct {
	clients []redis.UniversalClient
	manager *redislock.LockManager
	ttl     time.Duration
}

func (p *earlierProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	lock := p.manager.Lock(ctx, key, p.ttl)
	return lock.Unlock, lock.Wait().Err
}

func (p *earlierProcess) Park(ctx context.Context, key string) func() (func() error, error) {
	lock := p.manager.Lock(ctx, key, p.ttl)
	return func() (func() error, error) { return lock.Unlock, lock.Wait().Err }
}

func (p *earlierProcess) Keep(ctx context.Context, key string) (func() bool, func() error, error) {
	lock := p.manager.Lock(ctx, key, p.ttl, redislock.WithAutoRenew(time.Hour))
	return func() bool { return lock.Err() == nil }, lock.Unlock, lock.Wait().Err
}

func (p *earlierProcess) Close() error {
	return errors.Join(p.manager.Close(), closeEach(p.clients))
}
