package main

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

// A shop sells each item once. It needs the table of fence.Schema, and sales (item, order_id) with both as its key.
type shop struct {
	locks   *redislock.LockManager
	db      *sql.DB
	dialect fence.Dialect
	pay     func(ctx context.Context, order string) error // charges an order once, however often it is called
}

var errSold = errors.New("an item is sold")

// ServeHTTP serves POST /orders/{order}?item=a&item=b. A real shop reads the items from its own record of the order:
// a customer who could change them would get the new ones without a second charge.
func (s shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// A customer who hangs up must not stop the checkout between the payment and the booking.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), 10*time.Second)
	defer cancel()
	switch err := s.checkout(ctx, r.PathValue("order"), r.URL.Query()["item"]); {
	case err == nil:
		w.WriteHeader(http.StatusNoContent)
	case errors.Is(err, errSold):
		http.Error(w, "an item is sold", http.StatusGone)
	case errors.Is(err, redislock.ErrInvalidArgument):
		http.Error(w, "the cart is empty, or a name is too long", http.StatusBadRequest)
	case errors.Is(err, redislock.ErrUnavailable):
		http.Error(w, "the checkout has not begun", http.StatusServiceUnavailable)
	case errors.Is(err, redislock.ErrNotAcquired):
		http.Error(w, "the shop is busy", http.StatusConflict)
	default:
		slog.Error("checkout failed", "order", r.PathValue("order"), "err", err)
		http.Error(w, "send this order again", http.StatusInternalServerError)
	}
}

func (s shop) checkout(ctx context.Context, order string, items []string) error {
	const ttl = 15 * time.Second // outlasts the deadline, so no lock expires while Redis is unreachable
	var keys []string
	for _, item := range items {
		keys = append(keys, "item:"+item)
	}
	wait, trusted := redislock.WithWaitTimeout(time.Second), redislock.WithTrustedResult()
	return s.locks.DoAll(ctx, keys, ttl, func(ctx context.Context) error {
		if err := s.forEach(ctx, order, items, checkUnsold); err != nil {
			return err
		}
		// Five payments run at a time. The function keeps the items' context, so a lost permit stops nothing.
		return s.locks.Semaphore("payments", 5).Do(ctx, 1, ttl, func(context.Context) error {
			if err := s.pay(ctx, order); err != nil {
				return err
			}
			return s.forEach(ctx, order, items, book)
		}, wait, trusted)
	}, wait, trusted, redislock.WithYield(), redislock.WithNote(map[string]string{"order": order}))
}

// forEach takes a step for each item, in one fenced transaction.
func (s shop) forEach(ctx context.Context, order string, items []string, step func(context.Context, *sql.Tx, string, string) error) error {
	return fence.Transact(ctx, s.db, s.dialect, nil, func(ctx context.Context, tx *sql.Tx) error {
		for _, item := range items {
			if err := step(ctx, tx, item, order); err != nil {
				return err
			}
		}
		return nil
	})
}

func checkUnsold(ctx context.Context, tx *sql.Tx, item, order string) error {
	var others int
	err := tx.QueryRowContext(ctx, "SELECT count(*) FROM sales WHERE item = $1 AND order_id <> $2", item, order).Scan(&others)
	if others > 0 {
		return errSold
	}
	return err
}

func book(ctx context.Context, tx *sql.Tx, item, order string) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO sales (item, order_id) VALUES ($1, $2) ON CONFLICT DO NOTHING", item, order)
	return err
}
