package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// What the promises of the library take at least: its own scripts, under a client
// that does nothing else. It believes that every answer comes, that nobody leaves,
// and that no lease ends.
var scriptsPeer = contender{
	name: "the scripts alone", role: floor, line: true,
	open: opensLine(scriptedLine),
	best: linePeer.best,
	why:  "It shows what the library's scripts take, without the library.",
}

var scriptedLine = lineRules{
	stand: func(ctx context.Context, p *lineProcess, key, value string, seq int64) (bool, error) {
		answer, err := libraryAcquire.Run(ctx, p.client, lineKeys(key),
			value, p.ttl.Milliseconds(), "join", p.name, "", seq, "").Result()
		reply, long := answer.([]any) // the short reply says that it has joined
		if err != nil || !long {
			return false, err
		}
		if reply[0] == int64(0) && reply[5] != "" {
			return false, fmt.Errorf("the line of %s stood still: somebody's lease has ended", key)
		}
		return reply[0] == int64(1), nil
	},
	hand: func(ctx context.Context, p *lineProcess, key, value string) (string, error) {
		reply, err := libraryRelease.Run(ctx, p.client, lineKeys(key), value, p.name, "", "").Result()
		if err != nil {
			return "", err
		}
		if next, ok := reply.([]any); ok {
			return next[5].(string), nil
		}
		if reply == int64(0) {
			return "", fmt.Errorf("%s was not %s's", key, value)
		}
		return "", nil
	},
	granted: func(message string) string {
		parts := strings.SplitN(message, " ", 6)
		length, _ := strconv.Atoi(parts[4])
		return parts[5][length:]
	},
}

func lineKeys(key string) []string {
	return []string{key, "queue:" + key, "fence", "shortest:" + key, "skipped:" + key, "sharers:" + key}
}

var (
	libraryAcquire = libraryScript("acquire.lua")
	libraryRelease = libraryScript("release.lua")
)

func libraryScript(name string) *redis.Script { return redis.NewScript(protocol.TextOf(name)) }
