package sqlitetest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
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
		s := serviceAt(lines.Text(), func() { time.Sleep(10 * time.Millisecond) })
		m, err := s.migrate(locks)
		if err != nil {
			return err
		}
		if err := m.Up(); err != nil && !errors.Is(err, migrate.ErrNoChange) {
			return err
		}
		if err := errors.Join(m.Close()); err != nil {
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
		require.Equal(t, 2, runs, "there are two migrations")
	}
	t.Logf("%d databases, and both migrations ran once in each", databases)
}
