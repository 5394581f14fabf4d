package main

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// This is the minimal read lock: a count of readers next to the writer's key. It has one lease for all readers, and
// keeps no place for a writer, which is served when there happens to be no reader.
var countingPeer = contender{
	name: "a count of readers", role: floor, only: ofReaders, polling: true,
	open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		p, err := openRaw(addrs, ttl, s)
		return countingProcess{p.(*rawProcess)}, err
	},
	best:       bestPolling,
	why:        "A floor, not a usable lock: a dead reader stays counted, and readers can starve a writer.",
	candidates: pollingCandidates,
	inRedis:    same,
}

var (
	countReader = redis.NewScript(`if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end
redis.call('INCR', KEYS[2])
redis.call('PEXPIRE', KEYS[2], ARGV[1])
return 1`)
	letWriterIn = redis.NewScript(`if tonumber(redis.call('GET', KEYS[2]) or 0) > 0 then return 0 end
if redis.call('SET', KEYS[1], ARGV[2], 'NX', 'PX', ARGV[1]) then return 1 end
return 0`)
)

type countingProcess struct{ *rawProcess }

func (p countingProcess) try(ctx context.Context, script *redis.Script, key string) error {
	return p.settings.retry(ctx, func() (bool, error) {
		return script.Run(ctx, p.commands, []string{key, "readers:" + key}, p.ttl.Milliseconds(), p.name).Bool()
	})
}

func (p countingProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	return func() error { return p.release(key, p.name) }, p.try(ctx, letWriterIn, key)
}

func (p countingProcess) Share(ctx context.Context, key string) (func() error, error) {
	return func() error { return p.commands.Decr(context.Background(), "readers:"+key).Err() }, p.try(ctx, countReader, key)
}
