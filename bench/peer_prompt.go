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

// A goroutine that is blocked in a go-redis read cannot be interrupted when its context is cancelled. So a call that is
// to return promptly has to leave the request to another goroutine. This floor does that, with a goroutine and a
// connection for each caller, draws a token, and does nothing else.
var promptPeer = contender{
	name: "SET NX PX and INCR, cancellable", role: floor, ownKeys: promptCallers,
	open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		raw, err := openRaw(addrs, ttl, s)
		if err != nil {
			return nil, err
		}
		return cancellable(raw), nil
	},
	best: tokenPeer.best,
	why:  "It shows what a lock with tokens takes whose calls return as their contexts end.",
}

// promptCallers is how many callers a promptProcess has at most.
const promptCallers = 16

type promptProcess struct {
	raw  peer
	idle chan chan func() // of each goroutine that has no request, where it takes the next one
}

func (p *promptProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	var release func() error
	err := p.call(ctx, func() (err error) {
		release, err = p.raw.Acquire(ctx, key)
		return err
	})
	return func() error { return p.call(context.Background(), release) }, err
}

func (p *promptProcess) call(ctx context.Context, f func() error) error {
	work, done := p.worker(), make(chan error, 1)
	work <- func() { done <- f() }
	select {
	case err := <-done:
		p.idle <- work
		return err
	case <-ctx.Done():
		close(work)
		return ctx.Err()
	}
}

// worker returns where an idle goroutine takes its next request. Closing that channel ends the goroutine.
func (p *promptProcess) worker() chan func() {
	select {
	case work := <-p.idle:
		return work
	default:
	}
	work := make(chan func(), 1)
	go func() {
		for f := range work {
			f()
		}
	}()
	return work
}

func (p *promptProcess) Close() error {
	for len(p.idle) > 0 {
		close(<-p.idle)
	}
	return p.raw.Close()
}

// The promises add to that floor's commands: the fence is raised to the server's clock, so that tokens rise whatever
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
	best: rawPeer.best,
	why:  "It shows what the library's commands for a free key take, with a connection for each caller and without the library.",
}

// cancellable returns the peer with calls that return when their context ends.
func cancellable(p peer) peer {
	return &promptProcess{raw: p, idle: make(chan chan func(), promptCallers)}
}

// raiseEvery is how often the library raises a fence that is in use.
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
