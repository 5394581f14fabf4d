package goredis

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func sendInPipeline(t *testing.T, client redis.UniversalClient, cmd redis.Cmder) error {
	_, err := client.Pipelined(t.Context(), func(pipe redis.Pipeliner) error { return pipe.Process(t.Context(), cmd) })
	return err
}

func TestStampIsSetOnceThereIsAConnection(t *testing.T) {
	var s Stamp
	var early atomic.Bool
	client := closing(t, redis.NewClient(&redis.Options{
		Addr: miniredis.RunT(t).Addr(), ReadTimeout: patience,
		OnConnect: func(context.Context, *redis.Conn) error {
			early.Store(s.WrittenAfter() > 0)
			return nil
		},
	}))
	cmd := redis.NewCmd(t.Context(), "echo", "text")
	s.Attach(cmd.Args(), time.Now())
	require.Equal(t, "echo text", cmd.String())
	require.NoError(t, sendInPipeline(t, client, cmd))
	require.Equal(t, "text", cmd.Val())
	require.False(t, early.Load())
	require.Positive(t, s.WrittenAfter())
}

func TestStampSeesTheErrorForWhichAClusterClientResends(t *testing.T) {
	m := miniredis.RunT(t)
	var redirected atomic.Bool
	addr := net.JoinHostPort(m.Host(), m.Port())
	m.Server().SetPreHook(func(c *server.Peer, name string, _ ...string) bool {
		if name != "SET" || redirected.Swap(true) {
			return false
		}
		c.WriteError("MOVED 0 " + addr)
		return true
	})
	var s Stamp
	var earlier error
	cmd := redis.NewCmd(t.Context(), "set", "key", "value")
	s.Attach(cmd.Args(), time.Now())
	s.WatchResends(cmd, func(err error) bool { earlier = err; return err != nil })
	require.NoError(t, sendInPipeline(t, newCluster(t, m), cmd))
	require.ErrorContains(t, earlier, "MOVED")
	require.True(t, s.PredatesWrite(earlier))
	require.False(t, s.PredatesWrite(errors.New("another")))
}
