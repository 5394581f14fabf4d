package idempotency_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/redislocktest"
)

// A second server imitates a replica that has not yet heard of anything.
func TestResponseIsReadFromTheMaster(t *testing.T) {
	t.Parallel()
	master, replica := redistest.Start(t), redistest.Start(t)
	client := redis.NewClusterClient(&redis.ClusterOptions{ReadOnly: true, ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
		return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: master.Addr}, {Addr: replica.Addr}}}}, nil
	}})
	defer client.Close()
	require.NoError(t, client.Set(t.Context(), "probe", 1, 0).Err())
	require.ErrorIs(t, client.Get(t.Context(), "probe").Err(), redis.Nil, "the client reads from the replica")

	c := idempotency.Config{Locks: adaptertest.Manager(t, master.Client(nil)), Redis: client, Caller: nobody}
	h := behind(t, c, &shop{status: http.StatusCreated})
	for range 2 {
		requireOrder(t, send(h, "key", "tea"), 1, "tea")
	}
}

func TestResponseStoreNeedsNoScripts(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"--user", "default", "on", "nopass", "~*", "+@all", "-@scripting"},
		{"--rename-command", "evalsha", "", "--rename-command", "eval", ""},
	} {
		c := idempotency.Config{Locks: redislocktest.New(t).LockManager, Redis: redistest.Start(t, args...).Client(nil), Caller: nobody}
		h := behind(t, c, &shop{status: http.StatusCreated})
		for range 2 {
			requireOrder(t, send(h, "key", "tea"), 1, "tea")
		}
	}
}

func TestWrongPasswordIsLoggedAndNotShown(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	var log adaptertest.Transcript
	c := idempotency.Config{Locks: adaptertest.Manager(t, client), Redis: client, Caller: nobody, Logger: log.Logger()}
	h := behind(t, c, &shop{status: http.StatusCreated})
	answer := send(h, "key", "tea")
	requireProblem(t, answer, http.StatusServiceUnavailable, "")
	require.NotContains(t, answer.Body.String(), "WRONGPASS")
	log.Await(t, "WRONGPASS")
	accept()
	requireOrder(t, send(h, "key", "tea"), 1, "tea")
}

// A Sentinel's nil does not say that no response is stored.
func TestRequestIsRefusedIfNoSentinelKnowsTheStore(t *testing.T) {
	t.Parallel()
	var log adaptertest.Transcript
	c := idempotency.Config{Locks: redislocktest.New(t).LockManager, Redis: redistest.UnknownMaster(t), Caller: nobody, Logger: log.Logger()}
	requireProblem(t, send(behind(t, c, &shop{status: http.StatusCreated}), "key", "tea"), http.StatusServiceUnavailable, "")
	log.Await(t, "sentinels")
}

func TestFailureToStoreAResponseIsLoggedAndReleasesTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, answers := redislocktest.New(t), redislocktest.New(t)
		var log adaptertest.Transcript
		s := &shop{status: http.StatusCreated, work: func(context.Context, int32) { answers.Down() }}
		h := behind(t, idempotency.Config{Locks: locks.LockManager, Redis: answers.Client(), Caller: nobody, Logger: log.Logger()}, s)
		requireOrder(t, send(h, "key", "tea"), 1, "tea")
		begin := time.Now()
		require.NoError(t, locks.Shutdown(t.Context()))
		require.WithinDuration(t, begin.Add(time.Minute), time.Now(), 10*time.Second)
		require.Contains(t, log.String(), "was not stored")
	})
}

func TestUnresponsiveLockServerIsNotReportedAsAConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		c := idempotency.Config{Locks: locks.LockManager, Redis: redislocktest.New(t).Client(), Caller: nobody, Wait: time.Second}
		locks.Slow(time.Hour)
		require.Equal(t, http.StatusServiceUnavailable, send(behind(t, c, &shop{}), "key", "tea").Code)
	})
}

func TestRequestExecutesOnceOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		s, store := &shop{status: http.StatusCreated, work: takes(50 * time.Millisecond)}, redistest.Start(t)
		var instances []http.Handler
		for range spellings {
			instances = append(instances, behind(t, idempotency.Config{Locks: another(), Redis: store.Client(nil), Caller: nobody}, s))
		}
		for order := 1; order <= 3; order++ {
			answers := make([]*httptest.ResponseRecorder, len(instances))
			var all sync.WaitGroup
			for i, key := range []string{strconv.Itoa(order), strconv.Quote(strconv.Itoa(order)), strconv.Itoa(order)} {
				all.Go(func() { answers[i] = send(instances[i], key, "tea") })
			}
			all.Wait()
			for _, answer := range answers {
				requireOrder(t, answer, order, "tea")
			}
		}
	})
}

// An opaque connection hides its socket, as one with TLS does. go-redis cannot see that it is closed.
type opaque struct{ net.Conn }

func TestClosedIdleConnectionsFailNoRequest(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	admin, client := server.Client(nil), server.Client(func(o *redis.Options) {
		o.MaxRetries, o.PoolSize = -1, 20
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return opaque{conn}, err
		}
	})
	leaveClosedConnections := func() {
		var conns []*redis.Conn
		for tries := 0; len(conns) < 15; tries++ {
			conn := client.Conn()
			if err := conn.Ping(t.Context()).Err(); err != nil { // the pool may still have some of those closed before
				require.Less(t, tries, 2*15, err)
				require.NoError(t, conn.Close())
				continue
			}
			conns = append(conns, conn)
		}
		for _, conn := range conns {
			require.NoError(t, conn.Close()) // which returns it to the pool
		}
		require.NoError(t, admin.ClientKillByFilter(t.Context(), "type", "normal").Err())
	}
	s := &shop{status: http.StatusCreated, work: func(context.Context, int32) { leaveClosedConnections() }}
	h := behind(t, idempotency.Config{Locks: redislocktest.New(t).LockManager, Redis: client, Caller: nobody}, s)
	leaveClosedConnections()
	requireOrder(t, send(h, "key", "tea"), 1, "tea")
	require.EqualValues(t, 1, admin.DBSize(t.Context()).Val(), "the response is stored before it is sent")
}

func TestSilentLockServerDoesNotHoldBackAFinishedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, begin := redislocktest.New(t), time.Now()
		s := &shop{status: http.StatusCreated, work: func(context.Context, int32) { locks.Slow(time.Hour) }}
		c := idempotency.Config{Locks: locks.LockManager, Redis: redislocktest.New(t).Client(), Caller: nobody}
		requireOrder(t, send(behind(t, c, s), "key", "tea"), 1, "tea")
		require.LessOrEqual(t, time.Since(begin), time.Second)
	})
}
