package calls

import (
	"cmp"
	"context"
	"slices"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
)

// This file lets a goroutine wait for calls.

// An Answer is the outcome of a call at one sender.
type Answer struct {
	Reply any
	Err   error
}

// Do sends a call and waits for its outcome, or until ctx ends. It is called without the mutex.
func (s *Sender) Do(ctx context.Context, c *Call) (any, error) {
	answers, err := s.DoAll(ctx, []*Call{c})
	if err != nil {
		return nil, err
	}
	return answers[0].Reply, answers[0].Err
}

// DoAll is like Do for several calls, which are sent together.
func (s *Sender) DoAll(ctx context.Context, each []*Call) ([]Answer, error) {
	return await(ctx, slices.Repeat([]*Sender{s}, len(each)), each, func(Answer) bool { return false })
}

// Ask sends a call through each sender. It returns their answers once all have arrived, or enough returns true for one;
// the calls to slower servers then go on, and have errs.ErrNoAnswer as their answer. Ask and enough are called without the
// mutex.
func Ask(ctx context.Context, senders []*Sender, c *Call, enough func(Answer) bool) ([]Answer, error) {
	var each []*Call
	for range senders {
		clone := *c
		each = append(each, &clone)
	}
	return await(ctx, senders, each, enough)
}

// await sends each call through the sender with the same index, and collects the answers. If ctx ends or the manager is
// closed, it returns an error, and nothing more is sent.
func await(ctx context.Context, senders []*Sender, each []*Call, enough func(Answer) bool) ([]Answer, error) {
	if ctx.Err() != nil {
		return nil, errs.FromContext(ctx, nil)
	}
	if len(each) == 0 {
		return nil, nil
	}
	b := senders[0].base
	outcomes, arrived := make([]Answer, len(each)), make(chan int, len(each))
	b.Mu.Lock()
	for i, c := range each {
		c.Done = func(reply any, err error) {
			outcomes[i] = Answer{reply, err}
			arrived <- i
		}
		senders[i].Send(c)
	}
	b.Mu.UnlockAndRun()
	giveUp := func() (lastFailure error) {
		b.Mu.Lock()
		defer b.Mu.UnlockAndRun()
		for _, c := range each {
			lastFailure = cmp.Or(lastFailure, c.failure)
			c.finish(nil, errs.ErrNoAnswer)
		}
		return lastFailure
	}
	quit := b.Quit.Done()
	if each[0].Waiter == Lease {
		quit = nil
	}
	answers := slices.Repeat([]Answer{{Err: errs.ErrNoAnswer}}, len(senders))
	for range senders {
		select {
		case i := <-arrived:
			answers[i] = outcomes[i]
			if answers[i].Err == errs.ErrClosed { //nolint:errorlint // only this package gives that error
				return nil, errs.ErrClosed
			}
			if enough(answers[i]) {
				if len(each) > 1 && each[0].Overlap == NoOverlap {
					endRetries(b, each)
				}
				return answers, nil
			}
		case <-ctx.Done():
			return nil, errs.FromContext(ctx, giveUp())
		case <-quit:
			_ = giveUp()
			return nil, errs.ErrClosed
		}
	}
	return answers, nil
}

// endRetries leaves the calls to slower servers a second, enough for one more attempt after a backoff. Their caller goes
// on, and may take the next lock with the same chosen value, which a later attempt would release.
func endRetries(b *base.Base, each []*Call) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for _, c := range each {
		if c.current != nil {
			c.timer.Reset(pipeline.FirstStallAfter)
		}
	}
}
