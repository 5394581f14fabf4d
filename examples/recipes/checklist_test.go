package main

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"
)

// checklistGuard returns the restart guard of the checklist for production.
func checklistGuard(t *testing.T) redislock.Option {
	t.Helper()
	page, err := os.ReadFile("../../docs/redis.md")
	require.NoError(t, err)
	seconds := regexp.MustCompile(`const ttl = (\d+) \* time.Second`).FindStringSubmatch(string(page))
	require.NotNil(t, seconds, "the checklist names no TTL")
	ttl, err := time.ParseDuration(seconds[1] + "s")
	require.NoError(t, err)
	return redislock.WithRestartGuard(ttl)
}

// The guard refuses a TTL or a minimum hold beyond its limit. Each recipe that takes a lock is called here.
func TestRecipesRunUnderTheChecklistsGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := redislocktest.New(t, checklistGuard(t))
		ctx, locks := t.Context(), server.LockManager

		require.Equal(t, http.StatusNoContent, post(ctx, locks, "a", job))
		require.NoError(t, transfer(ctx, locks, ledger{"ann": 10}, "ann", "bob", 10))
		require.NoError(t, orders{locks}.Pay(ctx, "42"))
		require.NoError(t, orders{locks}.Ship(ctx, "42"))

		sent := false
		nightly(ctx, locks, func(context.Context) error { sent = true; return nil })
		require.True(t, sent, "the nightly report was not sent")

		leading, resign := context.WithTimeout(ctx, time.Minute)
		defer resign()
		require.ErrorIs(t, watch(leading, locks, time.Second, func(context.Context) error { resign(); return nil }), context.Canceled)

		d := document{locks, filepath.Join(t.TempDir(), "document")}
		require.NoError(t, os.WriteFile(d.path, nil, 0o600))
		require.NoError(t, d.Change(ctx, func(text []byte) []byte { return text }))
		_, err := d.Read(ctx)
		require.NoError(t, err)

		_, err = prices(ctx, locks, server.Client(), func(context.Context) (string, error) { return "1, 2, 3", nil })
		require.NoError(t, err)
	})
}

func TestRequestsDoNotWaitOutTheGuardsPause(t *testing.T) {
	t.Parallel()
	client := redistest.Start(t).Client(nil)
	locks := adaptertest.Manager(t, client, redislock.WithRestartGuard(time.Hour))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	require.Equal(t, http.StatusServiceUnavailable, post(ctx, locks, "a", nil))
	_, err := prices(ctx, locks, client, nil)
	require.ErrorIs(t, err, redislock.ErrUnavailable)
	require.NoError(t, ctx.Err(), "the request has waited until its client gave up")
}
