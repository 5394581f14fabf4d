package main

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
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
	server := miniredis.RunT(t)
	server.RequireAuth("right")
	t.Setenv("REDIS_URL", "redis://:wrong@"+server.Addr())
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	require.ErrorContains(t, start(ctx, slog.Default()), "WRONGPASS")
}

func TestMalformedURLIsNotPrinted(t *testing.T) {
	t.Setenv("REDIS_URL", "redis://:hunter2/@redis.test")
	require.EqualError(t, start(t.Context(), slog.Default()), "REDIS_URL: not a valid URL")
}

func TestWorkerIsQuietInTheGuardsPause(t *testing.T) {
	client := redistest.Start(t).Client(nil)
	locks := adaptertest.Manager(t, client, redislock.WithRestartGuard(time.Hour))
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
