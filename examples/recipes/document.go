package main

import (
	"context"
	"os"
	"time"

	"github.com/redislock/redislock"
)

// A document is a file on a disk that all instances share.
type document struct {
	locks *redislock.LockManager
	path  string
}

// Read runs concurrently with other readers, and never sees half of a change.
func (d document) Read(ctx context.Context) (text []byte, err error) {
	err = d.locks.RDo(ctx, "document:"+d.path, 10*time.Second, func(context.Context) error {
		text, err = os.ReadFile(d.path)
		return err
	}, redislock.WithWaitTimeout(time.Second)) // a short wait leaves the caller time for the work
	return text, done(err)
}

// Change runs alone.
func (d document) Change(ctx context.Context, change func(text []byte) []byte) error {
	return done(d.locks.Do(ctx, "document:"+d.path, 10*time.Second, func(ctx context.Context) error {
		text, err := os.ReadFile(d.path)
		if err != nil {
			return err
		}
		text = change(text)
		if ctx.Err() != nil { // the lock was lost meanwhile
			return context.Cause(ctx)
		}
		return os.WriteFile(d.path, text, 0o600)
	}, redislock.WithWaitTimeout(time.Second)))
}
