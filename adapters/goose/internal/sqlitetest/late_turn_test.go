package sqlitetest

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	gooselock "github.com/redislock/redislock/adapters/goose"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// A pause is a hook of go-redis that imitates a paused process: nothing that Redis sends is read before its end.
type pause struct{ end atomic.Int64 }

func (p *pause) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (p *pause) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (p *pause) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := next(ctx, network, addr)
		return pausedConn{conn, p}, err
	}
}

type pausedConn struct {
	net.Conn
	pause *pause
}

func (c pausedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Until(time.Unix(0, c.pause.end.Load())))
	return n, err
}

// The instance learns of its turn within the loss margin.
func TestInstanceAsksAgainIfItsTurnIsLostBeforeItIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, s, paused := redislocktest.New(t), newService(t, takes(0)), new(pause)
		client := locks.Client()
		client.AddHook(paused)
		manager, held := adaptertest.Manager(t, client), locks.Hold(key, time.Hour)
		outcome := up(t.Context(), s.startWith(t, gooselock.New(manager, key, redislock.WithLossMargin(10*time.Second))))
		time.Sleep(time.Second)

		paused.end.Store(time.Now().Add(22 * time.Second).UnixNano())
		require.NoError(t, held.Unlock())
		require.NoError(t, <-outcome)
		require.EqualValues(t, 1, s.runs.Load())
		require.EqualValues(t, 1, manager.Stats().Expired, "the first turn was lost")
	})
}
