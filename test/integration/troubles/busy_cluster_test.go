package troubles

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A stall makes the manager check the topology. That must neither subscribe for free keys, nor forget that the master is busy.
func TestBusyMasterGetsNoExtraWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, end := newWorld(t, cluster, trouble{fullPools: true})
		defer end()
		requireNoExtraWorkWhileBusy(t, w, "{a}")
	})
}

// Once the first key that a manager used there has moved, only its load shows that the master still exists.
func TestBusyMasterGetsNoExtraWorkAfterLosingASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, end := newWorld(t, cluster, trouble{fullPools: true})
		defer end()
		for _, replaced := range []*node{w.servers.nodes[0], nil} { // {a} moves to the master of {c}, and back
			w.servers.replaced.Store(replaced)
			w.own.clients[0].(*redis.ClusterClient).ReloadState(w.ctx)
			time.Sleep(time.Second) // the reload runs in the background
			require.NoError(t, w.own.Do(w.ctx, "{a}", time.Minute, nothing))
		}
		// A new manager tests SUBSCRIBE once. If that stalls too, its scouts use up the pool, and a claim is late enough for a copy.
		time.Sleep(5 * time.Second)
		requireNoExtraWorkWhileBusy(t, w, "{c}")
	})
}

func requireNoExtraWorkWhileBusy(t *testing.T, w *world, tag string) {
	var subscriptions, copies atomic.Int32
	count := func(command []string) {
		if command[0] == "ssubscribe" {
			subscriptions.Add(1)
		}
		if slices.Contains(command, protocol.QueueOf(tag+"1")) { // a first attempt is a plain SET
			copies.Add(1)
		}
	}
	require.NoError(t, w.own.Do(w.ctx, tag+"warm", time.Minute, nothing))
	w.own.network.tap.Store(&count)
	time.Sleep(time.Second) // for requests in the background
	w.own.network.roundTrip.Store(int64(1400 * time.Millisecond))
	for i := range 2 {
		time.Sleep(1400 * time.Millisecond)
		harness.Acquire(t, w.own.LockManager, fmt.Sprint(tag, i), time.Minute)
		w.own.Lock(w.ctx, fmt.Sprint("{b}", i), time.Minute) // stalls at another master, while the first is idle
	}
	time.Sleep(5 * time.Second) // a copy may wait for a connection
	require.Zero(t, subscriptions.Load())
	require.Zero(t, copies.Load())
}

func TestStallAtOneMasterCostsTheOthersNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, end := newWorld(t, cluster, trouble{fullPools: true})
		defer end()
		for _, key := range []string{"{a}", "{a}", "{b}"} {
			require.NoError(t, w.own.Do(w.ctx, key, ttl, nothing))
		}
		time.Sleep(time.Second) // for requests in the background
		w.own.network.roundTrip.Store(int64(time.Second))
		require.NoError(t, w.own.Do(w.ctx, "{b}", ttl, nothing))
		w.own.network.roundTrip.Store(int64(usualRoundTrip))
		time.Sleep(5 * time.Second)

		var introductions atomic.Int32
		count := func(command []string) {
			if command[0] == "eval" || command[0] == "info" {
				introductions.Add(1)
			}
		}
		w.own.network.tap.Store(&count)
		require.NoError(t, w.own.Do(w.ctx, "{a}", ttl, nothing))
		require.Zero(t, introductions.Load())
	})
}
