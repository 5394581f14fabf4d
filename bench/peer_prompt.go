package main

import (
	"context"
	"time"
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

// cancellable returns the peer with calls that return when their context ends.
func cancellable(p peer) peer {
	return &promptProcess{raw: p, idle: make(chan chan func(), promptCallers)}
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
