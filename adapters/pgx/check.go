// Package pgxfence checks fencing tokens in transactions of pgx, as package fence does in those of database/sql.
package pgxfence

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/redislock/redislock/fence"
)

// Check is [fence.Check] for a transaction of pgx. It records token as the highest for the resource, or fails with
// [fence.ErrStale] if the database has seen a higher one. Call it first in the transaction, and roll back if it fails.
//
// Until tx ends, it blocks the next holder's check. Unlike database/sql, pgx does not roll back when a context ends:
// prefer [Transact], which ends its transaction when the lock is lost.
//
// It uses the table that fence.Schema(fence.PostgreSQL) creates, and shares it with callers of fence.Check.
func Check(ctx context.Context, tx pgx.Tx, resource string, token int64) error {
	if tx == nil {
		return invalid("the transaction is nil")
	}
	return fence.CheckPostgreSQL(ctx, tx.QueryRow, resource, token)
}
