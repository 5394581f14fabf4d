package redislockui_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/redislock/redislock/ui/survey"
)

// The tests in this file run on real servers.

// watch opens a page that reads through a new manager.
func watch(t *testing.T, another func(...redislock.Option) *redislock.LockManager, query string, opts ...redislock.Option) (*browser, *redislock.LockManager) {
	page, err := redislockui.New()
	require.NoError(t, err)
	m := another(append(opts, redislock.WithObserver(page))...)
	b := openPage(t, page, query)
	t.Cleanup(func() { <-b.gone; page.Close() })
	return b, m
}

// await returns the first event from now on that has a reading, and meets a condition.
func (b *browser) await(condition func(view) bool) (v view) {
	b.t.Helper()
	since := time.Now().UnixMilli()
	for deadline := time.Now().Add(time.Minute); v.At < since || !condition(v); time.Sleep(10 * time.Millisecond) {
		require.True(b.t, time.Now().Before(deadline), "the last event: %+v", v)
		b.mu.Lock()
		if len(b.views) > 0 {
			v = b.views[len(b.views)-1]
		}
		b.mu.Unlock()
	}
	return v
}

func guarded(v view) bool { return v.Guard != nil }

func TestLocksAndPauseOfACluster(t *testing.T) {
	t.Parallel()
	nodes := redistest.StartCluster(t, 3, 0)
	another := func(opts ...redislock.Option) *redislock.LockManager {
		return adaptertest.Manager(t, nodes.Client(nil), opts...)
	}
	billing := another(redislock.WithOwner("billing"))
	for i := range 20 { // on all masters
		_, err := billing.Acquire(t.Context(), fmt.Sprint("order:", i), time.Hour)
		require.NoError(t, err)
	}
	another(redislock.WithOwner("shipping")).Lock(t.Context(), "order:7", time.Hour)
	b, _ := watch(t, another, "key=order:7")
	v := b.await(func(v view) bool { return v.Locks == 20 && v.Waiting == 1 && len(v.Key.Queue) == 1 })
	require.Equal(t, "order:7", v.Rows[0].Key)
	require.Equal(t, "billing", v.Key.Holders[0].Owner)
	require.Equal(t, "shipping", v.Key.Queue[0].Owner)
	require.Nil(t, v.Guard)
	require.True(t, v.PauseUnknown)

	// The first use of the guard begins a pause. A try tells the page of its own process, and a waiter tells all pages.
	guard := redislock.WithRestartGuard(time.Hour)
	own, cron := watch(t, another, "", guard)
	_, err := cron.TryLock(t.Context(), "invoices", time.Minute)
	require.ErrorIs(t, err, redislock.ErrUnavailable)
	requirePause(t, own.await(guarded))
	cron.Lock(t.Context(), "invoices", time.Minute)
	requirePause(t, b.await(guarded))
}

// startQuorum returns three nodes, and a function that returns a new manager for them.
func startQuorum(t *testing.T) ([]*redistest.Server, func(...redislock.Option) *redislock.LockManager) {
	servers := []*redistest.Server{redistest.Start(t), redistest.Start(t), redistest.Start(t)}
	return servers, func(opts ...redislock.Option) *redislock.LockManager {
		var clients []redis.UniversalClient
		for _, server := range servers {
			clients = append(clients, server.Client(nil))
		}
		m, err := redislock.NewQuorumManager(clients, opts...)
		require.NoError(t, err)
		t.Cleanup(func() { m.Close() })
		return m
	}
}

func TestLocksAndPauseOfAQuorum(t *testing.T) {
	t.Parallel()
	_, another := startQuorum(t)
	billing := another(redislock.WithOwner("billing"))
	for i := range 3 {
		_, err := billing.Acquire(t.Context(), fmt.Sprint("order:", i), time.Hour)
		require.NoError(t, err)
	}
	b, cron := watch(t, another, "key=order:1", redislock.WithRestartGuard(time.Hour))
	v := b.await(func(v view) bool { return v.Locks == 3 && len(v.Key.Holders) == 1 })
	require.Len(t, v.Rows, 3, "a lock is listed once, whatever the number of its nodes")
	require.Equal(t, "billing", v.Key.Holders[0].Owner)

	// The nodes have just started, so none of them votes for a guarded manager.
	_, err := cron.TryLock(t.Context(), "invoices", time.Minute)
	require.ErrorContains(t, err, "no vote before")
	v = b.await(guarded)
	requirePause(t, v)
	require.Equal(t, 3, v.Locks)
}

// requirePause expects one of an hour that has just begun.
func requirePause(t *testing.T, v view) {
	t.Helper()
	require.InDelta(t, time.Hour.Seconds(), v.Guard.Left, (5 * time.Minute).Seconds())
	require.False(t, v.Guard.AllKeys)
	require.False(t, v.PauseUnknown)
}

func TestJSONOfAQuorumWithADeadNode(t *testing.T) {
	t.Parallel()
	servers, another := startQuorum(t)
	servers[0].Kill()
	page, err := redislockui.New()
	require.NoError(t, err)
	t.Cleanup(page.Close)
	_, err = another(redislock.WithObserver(page)).Acquire(t.Context(), "order:42", time.Hour)
	require.NoError(t, err)
	for _, query := range []string{"", "?key=order:42", "?key=free"} {
		answer := get(page, "/locks.json"+query)
		require.Equal(t, http.StatusOK, answer.Code, answer.Body)
		require.Regexp(t, `"waiting":0,.*"waiting_unknown":true`, answer.Body.String())
	}
}

func TestPageFollowsASentinelFailover(t *testing.T) {
	t.Parallel()
	sentinels := redistest.StartSentinels(t, 1, 3)
	another := func(opts ...redislock.Option) *redislock.LockManager {
		return adaptertest.Manager(t, sentinels.Client(nil), opts...)
	}
	billing := another(redislock.WithOwner("billing"))
	first, err := billing.Acquire(t.Context(), "order:42", time.Hour)
	require.NoError(t, err)
	waiter := another(redislock.WithOwner("shipping")).Lock(t.Context(), "order:42", time.Hour)
	b, _ := watch(t, another, "key=order:42")
	b.await(func(v view) bool { return v.Waiting == 1 && len(v.Key.Queue) == 1 })
	replica := sentinels.Node(sentinels.Replicas[0])
	require.Eventually(t, func() bool { return replica.Get(t.Context(), "order:42").Val() == first.Value() }, time.Minute, 10*time.Millisecond)

	sentinels.Master.Kill()
	v := b.await(func(v view) bool { return v.Failure == "" && v.Key.Failure == "" && v.Waiting == 1 })
	require.Equal(t, "billing", v.Rows[0].Holders[0].Owner)
	require.False(t, v.WaitingUnknown)
	b.mu.Lock()
	throughFailover := slices.Clone(b.views)
	b.mu.Unlock()
	for _, v := range throughFailover {
		require.False(t, v.At > 0 && v.Locks == 0, "the key was taken throughout: %+v", v)
		require.False(t, v.Key.Free, "the key was taken throughout: %+v", v)
	}

	// Only the new master knows of this handover. The key is free for a moment if the waiter has not subscribed there yet.
	require.NoError(t, first.Unlock())
	require.NoError(t, waiter.Wait().Err)
	b.await(func(v view) bool {
		return v.Waiting == 0 && len(v.Key.Holders) == 1 && v.Key.Holders[0].Owner == "shipping" && v.Rows[0].Holders[0].Owner == "shipping"
	})
	b.await(func(v view) bool { return v.Failure+v.Missing+v.Away == "" && !v.PauseUnknown })
}

// A reading waits at least a second for the node. If that counted as load, the page would rest four times as long.
func TestWaitForAHangingNodeIsNoLoad(t *testing.T) {
	t.Parallel()
	servers, another := startQuorum(t)
	m := another()
	var s survey.Survey
	healthy := s.Read(t.Context(), m, "*")
	require.NoError(t, healthy.Away)
	servers[1].Freeze()
	r := s.Read(t.Context(), m, "*")
	require.ErrorIs(t, r.Away, redislock.ErrUnavailable)
	require.NoError(t, r.Err)
	require.Equal(t, healthy.Took, r.Busy)
}
