package main

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock"
)

// A bank keeps the balances of accounts, in cents.
type bank interface {
	Balance(ctx context.Context, account string) (int, error)
	Move(ctx context.Context, from, to string, cents int) error
}

var errTooLittle = errors.New("insufficient funds")

// transfer locks both accounts while it checks the balance and moves the money.
func transfer(ctx context.Context, locks *redislock.LockManager, b bank, from, to string, cents int) error {
	return locks.DoAll(ctx, []string{"account:" + from, "account:" + to}, 10*time.Second, func(ctx context.Context) error {
		balance, err := b.Balance(ctx, from)
		if err != nil {
			return err
		}
		if balance < cents {
			return errTooLittle
		}
		return b.Move(ctx, from, to, cents)
	}, redislock.WithWaitTimeout(time.Second), redislock.WithTrustedResult()) // or the caller would pay again after a late loss
}
