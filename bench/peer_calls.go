package main

import (
	"context"
	"fmt"

	"github.com/redis/go-redis/v9"
)

// What the promises of the library take at least, however its scripts are written: the eleven calls that a join and a
// handover make, one after the other, with as few keys and arguments as those need. The scripts know no other case, so
// the few joins that find no line are left to acquire.lua.
var callsPeer = contender{
	name: "the calls alone", role: floor, line: true,
	open: opensLine(lineRules{stand: standByCalls, hand: handByCalls, granted: scriptedLine.granted}),
	best: linePeer.best,
	why:  "It shows what the calls in the library's scripts take, without the rest of those scripts and without the library.",
}

var (
	joinCalls = redis.NewScript(`
		local time = redis.call('TIME')
		if not redis.call('GET', KEYS[1]) then return 0 end
		redis.call('ZADD', KEYS[2], 'NX', time[1] .. (#time[2] == 6 and time[2] or string.format('%06d', time[2])), ARGV[1])
		return #redis.call('ZRANGE', KEYS[2], '-2', '-1')`)
	handoverCalls = redis.NewScript(`
		if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('not the owner') end
		local next = redis.call('ZPOPMIN', KEYS[2])[1]
		if not next then redis.call('DEL', KEYS[1]) return '' end
		local process, ttl, value = string.match(next, '^([^:]*):(%d+):%d+:1x1:(.*)$')
		local own = process == ARGV[2]
		if not own and redis.call('PUBSUB', 'NUMSUB', process)[2] == 0 then return redis.error_reply('not heard') end
		local time = redis.call('TIME')
		redis.call('INCR', KEYS[3])
		redis.call('SET', KEYS[1], value, 'PX', ttl)
		if own then return value end
		redis.call('PUBLISH', process, '0 ' .. time[1] .. ' ' .. time[2] .. ' 0 0 ' .. value)
		return ''`)
)

func standByCalls(ctx context.Context, p *lineProcess, key, value string, seq int64) (bool, error) {
	member := fmt.Sprintf("%s:%d:%d:1x1:%s", p.name, p.ttl.Milliseconds(), seq, value)
	joined, err := joinCalls.Run(ctx, p.client, lineKeys(key)[:2], member).Int()
	if err != nil || joined > 0 {
		return false, err
	}
	return scriptedLine.stand(ctx, p, key, value, seq)
}

func handByCalls(ctx context.Context, p *lineProcess, key, value string) (string, error) {
	return handoverCalls.Run(ctx, p.client, lineKeys(key)[:3], value, p.name).Text()
}
