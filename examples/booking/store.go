package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"

	_ "modernc.org/sqlite"
)

var (
	errNoStudent = errors.New("no such student")
	errNoHours   = errors.New("no hours left")

	// errStaleToken means that a later holder of the student's lock has used the row. The caller's lease ran out before
	// it was done, and it changed nothing.
	errStaleToken = errors.New("stale fencing token")
)

// A store keeps students and their bookings in a SQLite file, which several
// processes may share.
//
// Each student's row records the highest fencing token seen so far, and lower tokens are refused. An equal token is
// accepted, because it comes from the same holder.
type store struct {
	db *sql.DB

	// betweenReadAndWrite lets a test pause a booking at the worst moment.
	betweenReadAndWrite func()
}

// openStore touches the file only when the store is first used: see prepare.
func openStore(path string) (*store, error) {
	options := url.Values{
		"_pragma": {"busy_timeout(5000)", "journal_mode(WAL)"},
		// A transaction that writes takes its turn at the beginning.
		"_txlock": {"immediate"},
	}
	file := "file:" + (&url.URL{Path: path}).EscapedPath()
	db, err := sql.Open("sqlite", file+"?"+options.Encode())
	if err != nil {
		return nil, err
	}
	return &store{db: db}, nil
}

func (s *store) close() error { return s.db.Close() }

// prepare creates any missing tables.
func (s *store) prepare(ctx context.Context) error {
	_, err := s.db.ExecContext(ctx, `
		CREATE TABLE IF NOT EXISTS students (
			id    TEXT PRIMARY KEY,
			hours INTEGER NOT NULL,
			token INTEGER NOT NULL
		);
		CREATE TABLE IF NOT EXISTS bookings (
			id      INTEGER PRIMARY KEY AUTOINCREMENT,
			student TEXT NOT NULL REFERENCES students (id),
			lesson  TEXT NOT NULL,
			token   INTEGER NOT NULL
		);`)
	return err
}

// setHours sets the student's hours, creating the student if necessary.
func (s *store) setHours(ctx context.Context, student string, hours int, token int64) error {
	result, err := s.db.ExecContext(ctx, `
		INSERT INTO students (id, hours, token) VALUES (?, ?, ?)
		ON CONFLICT (id) DO UPDATE SET hours = excluded.hours, token = excluded.token
		WHERE students.token <= excluded.token`, student, hours, token)
	if err != nil {
		return err
	}
	return refusedUnlessOne(result)
}

// book sells one of the student's hours and returns how many are left.
//
// It reads, decides and writes. Without a lock, two concurrent calls read the same hours and sell the last one twice.
func (s *store) book(ctx context.Context, student, lesson string, token int64) (remaining int, err error) {
	hours, err := s.readHours(ctx, student, token)
	if err != nil {
		return 0, err
	}
	if hours <= 0 {
		return 0, errNoHours
	}
	if s.betweenReadAndWrite != nil {
		s.betweenReadAndWrite()
	}
	return hours - 1, s.writeBooking(ctx, student, lesson, hours-1, token)
}

// readHours records the token as it reads. If only the write recorded it, an earlier holder could still write after
// this read, and this holder would then overwrite a change that it has not seen.
func (s *store) readHours(ctx context.Context, student string, token int64) (hours int, err error) {
	err = s.db.QueryRowContext(ctx, `
		UPDATE students SET token = ?1 WHERE id = ?2 AND token <= ?1
		RETURNING hours`, token, student).Scan(&hours)
	if errors.Is(err, sql.ErrNoRows) {
		if _, err := s.account(ctx, student); err != nil {
			return 0, err
		}
		return 0, errStaleToken
	}
	return hours, err
}

// writeBooking stores the booking and the remaining hours atomically.
func (s *store) writeBooking(ctx context.Context, student, lesson string, hours int, token int64) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	result, err := tx.ExecContext(ctx, `
		UPDATE students SET hours = ?1, token = ?2 WHERE id = ?3 AND token <= ?2`, hours, token, student)
	if err != nil {
		return err
	}
	if err := refusedUnlessOne(result); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, `
		INSERT INTO bookings (student, lesson, token) VALUES (?, ?, ?)`, student, lesson, token); err != nil {
		return err
	}
	return tx.Commit()
}

// refusedUnlessOne returns errStaleToken if a write changed no row, which means that it failed the token check.
func refusedUnlessOne(result sql.Result) error {
	changed, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if changed == 0 {
		return errStaleToken
	}
	return nil
}

// account is a student's current balance.
type account struct {
	Student string `json:"student"`
	Hours   int    `json:"hours"`
	Booked  int    `json:"booked"`
	Token   int64  `json:"token"` // the highest seen
}

func (s *store) account(ctx context.Context, student string) (account, error) {
	a := account{Student: student}
	err := s.db.QueryRowContext(ctx, `
		SELECT hours, token, (SELECT count(*) FROM bookings WHERE student = students.id)
		FROM students WHERE id = ?`, student).Scan(&a.Hours, &a.Token, &a.Booked)
	if errors.Is(err, sql.ErrNoRows) {
		return account{}, fmt.Errorf("%w: %q", errNoStudent, student)
	}
	return a, err
}
