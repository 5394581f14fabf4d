package main

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestProgramExportsOnAnEmbeddedRedis(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	var log transcript
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	if strconv.IntSize < 64 {
		require.ErrorContains(t, start(ctx, log.logger()), "32-bit")
		return
	}
	ended := make(chan error, 1)
	go func() { ended <- start(ctx, log.logger()) }()
	require.Eventually(t, func() bool { return log.count("cursor=100") > 0 }, time.Minute, 10*time.Millisecond)
	stop()
	require.NoError(t, <-ended)
}

func TestWrongPasswordEndsTheProgram(t *testing.T) {
	guarded := miniredis.RunT(t)
	guarded.RequireAuth("right")
	t.Setenv("REDIS_URL", "redis://:wrong@"+guarded.Addr())
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	require.ErrorContains(t, start(ctx, slog.Default()), "WRONGPASS")
}

func TestMalformedURLIsNotPrinted(t *testing.T) {
	t.Setenv("REDIS_URL", "redis://:hunter2/@redis.test")
	require.EqualError(t, start(t.Context(), slog.Default()), "REDIS_URL: not a valid URL")
}

// justStarted returns a client of a Redis in which the restart guard finds no history.
func justStarted(t *testing.T) *redis.Client {
	fresh := miniredis.RunT(t)
	conn, err := fresh.Dial() // with which the server begins
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	fresh.Server().SetPreHook(func(c *server.Peer, command string, args ...string) bool {
		asked := command == "INFO" && slices.Equal(args, []string{"replication"})
		if asked {
			c.WriteBulk("role:master\r\nmaster_replid:0\r\n")
		}
		return asked
	})
	client := redis.NewClient(&redis.Options{Addr: fresh.Addr()})
	t.Cleanup(func() { client.Close() })
	return client
}

func TestWorkerIsQuietInTheGuardsPause(t *testing.T) {
	if strconv.IntSize < 64 {
		t.Skip("the in-process Redis would cut the guard's times short")
	}
	client := justStarted(t)
	locks, err := redislock.NewLockManager(client, redislock.WithRestartGuard(time.Hour))
	require.NoError(t, err)
	defer locks.Close()
	require.Eventually(t, func() bool {
		_, err := locks.TryLock(t.Context(), "first", ttl)
		_, paused := errors.AsType[*redislock.PauseError](err)
		return paused
	}, time.Minute, 10*time.Millisecond)

	var log transcript
	w := &worker{locks: locks, data: client, log: log.logger()}
	stop, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	require.NoError(t, w.serve(stop, t.Context(), "a"))
	require.Zero(t, log.count("restart"), "the worker repeats what the manager has logged")
}
