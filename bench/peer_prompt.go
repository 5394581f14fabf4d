package main

import (
	"context"
	"time"
)

// A goroutine that is blocked in a go-redis read cannot be interrupted when its context is cancelled. So a call that is
// to return promptly has to leave the request to another goroutine. This floor does that, draws a token, and does
// nothing else.
var promptPeer = contender{
	name: "SET NX PX and INCR, cancellable", role: floor, alone: true,
	open: func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		raw, err := openRaw(addrs, ttl, s)
		if err != nil {
			return nil, err
		}
		p := &promptProcess{raw: raw, work: make(chan func(), 1)}
		go func() { // ended by Close
			for f := range p.work {
				f()
			}
		}()
		return p, nil
	},
	best: tokenPeer.best,
	why:  "It shows what a lock with tokens takes whose calls return as their contexts end.",
}

type promptProcess struct {
	raw  peer
	work chan func()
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
	done := make(chan error, 1)
	p.work <- func() { done <- f() }
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *promptProcess) Close() error {
	close(p.work)
	return p.raw.Close()
}
