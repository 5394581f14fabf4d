package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// The promises add to SET NX PX and INCR: the fence is raised to the server's clock, so that tokens rise whatever
// Redis forgot, and a release looks whether somebody is in line. This floor sends the library's own commands for that.
var commandsPeer = contender{
	name: "the commands alone, cancellable", role: floor, ownKeys: promptCallers,
	open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		client, _, err := goRedis(addrs, s)
		if err != nil {
			return nil, err
		}
		p := &commandsProcess{client: client, ttl: ttl, name: rand.Text()}
		if err := libraryRaise.Load(context.Background(), client).Err(); err != nil {
			return nil, errors.Join(err, p.Close())
		}
		return cancellable(p), nil
	},
	best: func(u use) settings { return settings{pool: bestPolling(u).pool} }, // its keys are free, so it never polls
	why:  "It shows what the library's commands for a free key take, with a connection for each caller and without the library.",
}

// raiseEvery is how often the library raises a fence that is in use: fenceAge in internal/queue.
const raiseEvery = 10 * time.Millisecond

var (
	libraryRaise = libraryScript("raise.lua")
	libraryFree  = libraryScript("free.lua")
)

// A commandsProcess takes keys that are free, and releases keys that nobody waits for.
type commandsProcess struct {
	client redis.UniversalClient
	ttl    time.Duration
	name   string
	seq    atomic.Int64
	raised atomic.Int64 // in which period of raiseEvery the fence was last raised
}

func (p *commandsProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	value := p.name + strconv.FormatInt(p.seq.Add(1), 36)
	pipe := p.client.Pipeline()
	if period := time.Now().UnixNano() / int64(raiseEvery); p.raised.Swap(period) != period {
		libraryRaise.EvalSha(ctx, pipe, []string{"fence"})
	}
	set := pipe.SetNX(ctx, key, value, p.ttl)
	pipe.Incr(ctx, "fence")
	if _, err := pipe.Exec(ctx); err != nil || !set.Val() {
		return nil, cmp.Or(err, fmt.Errorf("%s is taken", key))
	}
	return func() error { return p.release(key, value) }, nil
}

func (p *commandsProcess) release(key, value string) error {
	reply, err := libraryFree.Run(context.Background(), p.client, []string{key, "queue:" + key}, value).Result()
	if err == nil && reply != int64(1) {
		err = fmt.Errorf("%s was not held, or somebody waits for it", key)
	}
	return err
}

func (p *commandsProcess) Close() error { return p.client.Close() }
