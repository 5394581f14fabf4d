package fence

import (
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Dialect identifies the SQL dialect of a database.
type Dialect int

// [Transact], [Check] and [Schema] support these databases.
const (
	PostgreSQL Dialect = iota + 1
	MySQL              // and MariaDB
	SQLite             // 3.35 or newer
)

// Schema returns the statement that creates the table fencing_tokens if it does not exist. The table has one row per
// resource, with its name and the highest token seen.
//
// Run it like any other migration: if two processes create a table at the same moment, PostgreSQL may fail one of them.
func Schema(d Dialect) string { return dialects[d].schema }

// Check records token as the highest token for the resource, as part of tx, or fails with [ErrStale] if the database has
// seen a higher one. It is best to name the resource after the lock's key, [redislock.Lock.Key]. The name must be 1 to
// 512 bytes long, may contain any bytes, and is compared byte for byte. [Transact] calls Check for you, and also
// ends the transaction at the right moment.
//
// Call Check first in every transaction of a lock's holder, even one that only reads data to base a decision on. If it
// fails, roll back. The same token passes any number of times. Check writes, so tx must not be read-only: PostgreSQL
// and MySQL then fail with SQLSTATE 25006.
//
// The check protects only tx, so run no statement that commits it. In MySQL and MariaDB, TRUNCATE, CREATE, ALTER and
// others do so implicitly: they, and the statements after them, are not fenced.
//
// From a successful Check until the end of tx, Check blocks in other transactions for the same resource, for as long as
// the database allows or, except in SQLite, until ctx ends. So begin tx with a context that ends with the lock: that
// of [redislock.LockManager.Do] or [redislock.Lock.Context]. A process that is paused in the middle of a transaction, or
// a statement that outlives its holder, still keeps the successor waiting until the database ends the transaction: see
// https://github.com/redislock/redislock/blob/main/docs/fencing.md for the settings.
//
// Database errors are returned unchanged. As with any statement that writes, they include deadlocks and serialization
// failures; after those, begin a new transaction.
func Check(ctx context.Context, tx *sql.Tx, d Dialect, resource string, token int64) error {
	return check(ctx, resource, token, func() (highest int64, err error) {
		dialect, known := dialects[d]
		switch {
		case !known:
			return 0, invalid("there is no dialect %d", d)
		case tx == nil:
			return 0, invalid("the transaction is nil")
		case d == PostgreSQL:
			return raiseInPostgreSQL(ctx, tx.QueryRowContext, resource, token)
		case d == MySQL:
			result, err := tx.ExecContext(ctx, dialect.raise, resource, token, token)
			if err != nil {
				return 0, err
			}
			return result.LastInsertId()
		}
		err = tx.QueryRowContext(ctx, dialect.raise, resource, token).Scan(&highest)
		return highest, err
	})
}

// A Row is the result of a query for one row.
type Row interface{ Scan(dest ...any) error }

// CheckPostgreSQL is [Check] for a PostgreSQL driver that does not use database/sql. queryRow must run its statement in
// the caller's transaction. The module github.com/redislock/redislock/adapters/pgx calls it for pgx.
func CheckPostgreSQL[R Row](ctx context.Context, queryRow func(context.Context, string, ...any) R, resource string, token int64) error {
	return check(ctx, resource, token, func() (int64, error) { return raiseInPostgreSQL(ctx, queryRow, resource, token) })
}

// check refuses a stale token. raise records the token and returns the highest token seen, including this one.
//
// The row is written, and thus locked, whether the token is higher, equal or lower, and the statement uses the latest
// version of the row, not a snapshot. At every isolation level, the second of two transactions therefore waits for the
// first and then sees its token, or is aborted by the database.
func check(ctx context.Context, resource string, token int64, raise func() (highest int64, err error)) error {
	if err := usable(ctx, resource, token); err != nil {
		return err
	}
	highest, err := raise()
	if err != nil {
		return err
	}
	if highest < token { // a proxy may have dropped the value; that must not count as a successful check
		return fmt.Errorf("fence: %.256q: the database answers that the highest token is %d, after it was raised to %d", resource, highest, token)
	}
	return compare(resource, token, highest)
}

func raiseInPostgreSQL[R Row](ctx context.Context, queryRow func(context.Context, string, ...any) R, resource string, token int64) (highest int64, err error) {
	query, args := dialects[PostgreSQL].raise, []any{resource, token}
	switch {
	case strings.Contains(resource, "\x00"):
		args[0] = hexName(resource)
	case !utf8.ValidString(resource):
		query, args = raiseBytes, []any{hexName(resource), token, []byte(resource)}
	}
	err = queryRow(ctx, query, args...).Scan(&highest)
	return highest, err
}

// hexName returns the name of the row for a resource that PostgreSQL's type text cannot hold. It is padded to more than
// maxResource bytes, so that it is not the name of another resource.
func hexName(resource string) string {
	name := `\x` + hex.EncodeToString([]byte(resource))
	return name + strings.Repeat(".", max(0, maxResource+1-len(name)))
}

// raiseBytes is PostgreSQL's statement for a name that is not UTF-8. Over a connection with another encoding such a name
// is valid text, and its row has that name.
const raiseBytes = `INSERT INTO fencing_tokens (resource, token) VALUES (
		CASE WHEN pg_client_encoding() = 'UTF8' THEN $1 ELSE convert_from($3, pg_client_encoding()) END, $2)
	ON CONFLICT (resource) DO UPDATE SET token = greatest(fencing_tokens.token, excluded.token)
	RETURNING token`

var dialects = map[Dialect]struct{ schema, raise string }{
	PostgreSQL: {
		schema: `CREATE TABLE IF NOT EXISTS fencing_tokens (
			resource text PRIMARY KEY,
			token    bigint NOT NULL
		)`,
		raise: `INSERT INTO fencing_tokens (resource, token) VALUES ($1, $2)
			ON CONFLICT (resource) DO UPDATE SET token = greatest(fencing_tokens.token, excluded.token)
			RETURNING token`,
	},
	// MySQL's collations treat "a" and "A" as equal, so the column is binary. MySQL has no RETURNING, and whether a row
	// counts as affected depends on the connection. It always reports the value passed to LAST_INSERT_ID, which its
	// manual recommends for this purpose.
	MySQL: {
		schema: `CREATE TABLE IF NOT EXISTS fencing_tokens (
			resource varbinary(512) PRIMARY KEY,
			token    bigint NOT NULL
		) ENGINE = InnoDB`,
		raise: `INSERT INTO fencing_tokens (resource, token) VALUES (?, last_insert_id(?))
			ON DUPLICATE KEY UPDATE token = last_insert_id(greatest(token, ?))`,
	},
	SQLite: {
		schema: `CREATE TABLE IF NOT EXISTS fencing_tokens (
			resource text PRIMARY KEY NOT NULL,
			token    integer NOT NULL
		)`,
		raise: `INSERT INTO fencing_tokens (resource, token) VALUES (?, ?)
			ON CONFLICT (resource) DO UPDATE SET token = max(fencing_tokens.token, excluded.token)
			RETURNING token`,
	},
}
