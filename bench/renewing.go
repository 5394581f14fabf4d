package main

import (
	"context"
	"time"
)

// keepRenewed renews a new lock at each third of its TTL, for the libraries that leave this to their user. The lock is
// held until a lease ends that was not renewed in time.
func keepRenewed(ttl time.Duration, renew, unlock func(context.Context) error) (held func() bool, release func() error) {
	ctx, end := context.WithCancel(context.Background())
	lease := time.AfterFunc(ttl, end)
	go func() {
		defer lease.Stop()
		for due := time.Tick(ttl / 3); ; {
			select {
			case <-ctx.Done():
				return
			case <-due:
			}
			if sent := time.Now(); renew(ctx) == nil {
				lease.Reset(ttl - time.Since(sent))
			}
		}
	}()
	return func() bool { return ctx.Err() == nil }, func() error {
		end()
		return unlock(context.Background())
	}
}
