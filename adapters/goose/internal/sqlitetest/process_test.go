package sqlitetest

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestMain(m *testing.M) { redistest.Main(m, serve) }

// serve is an instance that starts anew with each line, which names its database. It answers how
// many migrations it has run.
func serve(addr string, lines *bufio.Scanner, out io.Writer) error {
	locks, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: addr}))
	if err != nil {
		return err
	}
	for lines.Scan() {
		s := &service{path: lines.Text(), migrate: takes(20 * time.Millisecond)}
		db, err := sql.Open("sqlite", s.path+"?_pragma=busy_timeout(60000)") // goose also reads without the lock
		if err != nil {
			return err
		}
		provider, err := s.provider(db, gooselock.New(locks, key))
		if err != nil {
			return err
		}
		if _, err := provider.Up(context.Background()); err != nil {
			return err
		}
		if err := db.Close(); err != nil {
			return err
		}
		fmt.Fprintln(out, s.runs.Load())
	}
	return lines.Err()
}

func TestOneOfFiveProcessesMigrates(t *testing.T) {
	server, dir := redistest.Start(t), t.TempDir()
	var all []*redistest.Process
	for range 5 {
		all = append(all, server.StartProcess())
	}
	databases := redistest.Rounds(t, 3)
	for n := range databases {
		runs := redistest.Sum(all, filepath.Join(dir, strconv.Itoa(n)))
		require.Equal(t, 1, runs)
	}
	t.Logf("%d databases, and the migration ran once in each", databases)
}
