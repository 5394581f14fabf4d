//go:build unix

package output

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

// The library's source is searched, so that new or reworded advice is noticed.
func TestNoMessageAdvisesToChangeAGoClient(t *testing.T) {
	const advice = `(redis\.\w*Options|needs a redis\.|use New\w+Client)`
	literal := regexp.MustCompile(`"\w[^"\n]*` + advice + `[^"\n]*"`)
	files, err := filepath.Glob("../../../../internal/*/*.go")
	require.NoError(t, err)
	var texts []string
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			texts = append(texts, literal.FindAllString(string(source), -1)...)
		}
	}
	require.NotEmpty(t, texts)
	for _, text := range texts {
		require.NotRegexp(t, advice, Message(errors.New(text)))
		require.NotRegexp(t, advice, attrForShell(nil, slog.Any("cause", errors.New(text))).String())
	}
}

func TestASlowDialIsLoggedOnlyIfItKeepsFailing(t *testing.T) {
	server := redistest.Start(t)
	require.NoError(t, server.Client(nil).Set(t.Context(), "key", "another", 0).Err())
	// Only the dials of the subscription hang, because the other connections exist by then.
	var hangs atomic.Bool
	client := server.Client(func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if hangs.Load() {
				<-ctx.Done()
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	})
	log, written := io.Pipe()
	m, err := redislock.NewLockManager(client, NewPrinter(io.Discard, written).Log())
	require.NoError(t, err)
	defer m.Close()
	defer log.Close()
	_, err = m.TryLock(t.Context(), "key", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)

	hangs.Store(true)
	m.Lock(t.Context(), "key", time.Minute)
	defer time.AfterFunc(time.Minute, func() { log.Close() }).Stop()
	for lines := bufio.NewScanner(log); !strings.Contains(lines.Text(), "cannot subscribe"); {
		require.True(t, lines.Scan())
		require.NotContains(t, lines.Text(), "subscription interrupted")
	}
}
