package main

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

type orders struct{ locks redislock.Doer }

// Ship is for callers who do not have the order's lock.
func (o orders) Ship(ctx context.Context, order string) error {
	return o.locks.Do(ctx, "order:"+order, 10*time.Second, func(ctx context.Context) error {
		return o.ship(ctx, order)
	}, redislock.WithWaitTimeout(time.Second))
}

// Pay has the lock, and so calls ship. Ship would fail with ErrReentrant.
func (o orders) Pay(ctx context.Context, order string) error {
	return o.locks.Do(ctx, "order:"+order, 10*time.Second, func(ctx context.Context) error {
		// Take the money; then:
		return o.ship(ctx, order)
	}, redislock.WithWaitTimeout(time.Second))
}

// ship is for callers who have the order's lock.
func (o orders) ship(ctx context.Context, order string) error {
	return nil // Send the parcel.
}
