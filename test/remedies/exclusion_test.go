package remedies

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// A fault happens to a site, and reports whether it did harm. In this file, that is a key with two holders.
type fault func(*testing.T, *site) bool

// on returns the stage of the fault in a topology.
func (f fault) on(start topology, c setup) stage {
	return func(t *testing.T) bool { return f(t, start(t, c)) }
}

// whileHeld returns the fault in which something happens to the master while the holder has a lock.
func whileHeld(event func(*testing.T, *site)) fault {
	return func(t *testing.T, s *site) bool {
		first := take(t, s.holder, key, s.ttl)
		s.cutOffHolder()
		event(t, s)
		return bothHeld(first, take(t, s.rival, key, s.ttl))
	}
}

// crashFor is kill -9 and a restart. The system's buffers survive it, so it cannot show what fsync is for.
func crashFor(downtime time.Duration) fault {
	return whileHeld(func(t *testing.T, s *site) {
		s.master.Kill()
		time.Sleep(downtime)
		require.NoError(t, s.master.Run())
	})
}

var (
	crash = crashFor(0)
	flush = whileHeld(func(t *testing.T, s *site) { do(t, s.master, "flushall") })

	// A cache fills the server with entries that outlast the lock. Then the limit is raised.
	memoryFills = whileHeld(func(t *testing.T, s *site) {
		do(t, s.master, "config", "set", "maxmemory", "4mb")
		cache, entry := clientOf(t, s.master.Addr), strings.Repeat("x", 50_000)
		for i := range 200 {
			if err := cache.Set(ctx, fmt.Sprint("cache:", i), entry, time.Hour).Err(); err != nil {
				require.ErrorContains(t, err, "OOM")
			}
		}
		do(t, s.master, "config", "set", "maxmemory", "0")
	})
)

// lostWrite returns the fault in which the master dies before its replicas have received a write of the holder.
func lostWrite(write func(t *testing.T, s *site, earlier *redislock.Lock) (*redislock.Lock, string)) fault {
	return func(t *testing.T, s *site) bool {
		earlier := take(t, s.holder, key, short)
		s.isolate(true)
		first, key := write(t, s, earlier)
		s.cutOffHolder()
		s.master.Kill()
		s.isolate(false)
		s.awaitPromotion(t)
		return bothHeld(first, take(t, s.rival, key, s.ttl))
	}
}

var (
	lostAcquisition = lostWrite(func(_ *testing.T, s *site, _ *redislock.Lock) (*redislock.Lock, string) {
		return try(s.holder, otherKey, s.ttl), otherKey
	})
	lostExtension = lostWrite(func(t *testing.T, s *site, earlier *redislock.Lock) (*redislock.Lock, string) {
		require.NoError(t, earlier.Extend(ctx, s.ttl))
		return earlier, key
	})
)

// keepExtending extends a lock ten times a second, so that one extension comes just before its master refuses them.
func keepExtending(l *redislock.Lock, ttl time.Duration) (stop func()) {
	var renewals sync.WaitGroup
	renewing, cancel := context.WithCancel(ctx)
	renewals.Go(func() {
		for renewing.Err() == nil && l.Err() == nil {
			_ = l.Extend(renewing, ttl)
			time.Sleep(100 * time.Millisecond)
		}
	})
	return func() {
		cancel()
		renewals.Wait()
	}
}

// In a partition, the holder renews its lock for as long as the old master lets it. It also tries a key that the rival
// has from the new master, until the partition has healed and the old master is demoted.
var partition fault = func(t *testing.T, s *site) bool {
	first := take(t, s.holder, key, short)
	s.isolate(true)
	require.NoError(t, first.Extend(ctx, s.ttl))
	defer keepExtending(first, s.ttl)()
	s.awaitPromotion(t)
	twice := bothHeld(first, take(t, s.rival, key, s.ttl))

	rightful := take(t, s.rival, otherKey, s.ttl, renewed)
	compete := func() { twice = twice || bothHeld(rightful, try(s.holder, otherKey, s.ttl)) }
	compete()
	s.isolate(false)
	s.untilDemoted(t, compete)
	return twice
}

// A master is replaced while it is frozen, and wakes with a request for a key that the rival has by then. As on a paused
// machine, the other servers' packets reach it only later. Otherwise chance would decide what it reads first.
var freeze fault = func(t *testing.T, s *site) bool {
	require.NoError(t, take(t, s.holder, key, s.ttl).Unlock()) // which leaves an open connection
	require.NoError(t, s.master.Freeze())
	s.isolate(true)
	s.awaitPromotion(t)
	rightful := take(t, s.rival, key, s.ttl, renewed)
	waiting, giveUp := context.WithCancel(ctx)
	defer giveUp()
	late := s.holder.Lock(waiting, key, s.ttl)
	require.NoError(t, s.master.Thaw())
	settle(late, 2*time.Second)
	twice := bothHeld(late, rightful)
	s.isolate(false)
	s.untilDemoted(t, func() { twice = twice || bothHeld(late, rightful) })
	return twice
}

// A master is replaced while it is frozen, and wakes in a partition. It finds an old acknowledgement in its buffers, and
// counts that replica for another min-replicas-max-lag. Without one it would take writes only until its next count, which
// may come before the first request.
var wakesCutOff fault = func(t *testing.T, s *site) bool {
	require.NoError(t, take(t, s.holder, key, s.ttl).Unlock()) // which waits for the guard's first pause
	require.NoError(t, s.master.Freeze())
	s.stallReplicas(t, func() {})
	s.isolate(true)
	s.awaitPromotion(t)
	rightful := take(t, s.rival, key, s.ttl, renewed)

	require.NoError(t, s.master.Thaw())
	twice := false
	compete := func() { twice = twice || bothHeld(rightful, try(s.holder, key, s.ttl)) }
	for woke := time.Now(); time.Since(woke) < downAfter; time.Sleep(50 * time.Millisecond) {
		compete()
	}
	s.isolate(false)
	s.untilDemoted(t, compete)
	return twice
}

// wakesWithAReplica returns the fault in which a cluster's master is frozen, and cut off together with one replica. The
// other is promoted, and has no replica unless it is given one: by the cluster, or by an operator if byHand is set. Then
// the old master wakes, and its own replica confirms a grant. That replica waits for only a minute, so the TTL must be short.
func wakesWithAReplica(byHand bool) fault {
	return func(t *testing.T, s *site) bool {
		require.NoError(t, take(t, s.holder, key, s.ttl).Unlock()) // which waits for the guard's first pause
		require.NoError(t, s.master.Freeze())
		s.split(s.master, s.replicas[1])
		heir := clientOf(t, s.replicas[0].Addr)
		await(t, "the other replica is promoted", func() bool { return replication(heir)["role"] == "master" })
		if byHand {
			id, spare := do(t, s.replicas[0], "cluster", "myid"), clientOf(t, s.servers[len(s.servers)-1].Addr)
			await(t, "another master's replica changes over", func() bool { return spare.Do(ctx, "cluster", "replicate", id).Err() == nil })
		}
		rival := s.rivalAt(s.replicas[0])
		const migration = 20 * time.Second // the cluster waits for 5 s, and so does the full copy
		second := tryFor(migration+s.ttl, rival, key, s.ttl, renewed)

		require.NoError(t, s.master.Thaw())
		first := tryFor(downAfter, s.holder, key, s.ttl)
		s.cutOffHolder()
		s.split()
		if second == nil {
			second = take(t, rival, key, s.ttl)
		}
		return bothHeld(first, second)
	}
}

// maxLag is min-replicas-max-lag in a forced failover. The checklist's is about as long as a Sentinel needs for one, so
// that the harm would show only every other time.
const maxLag = 5 * time.Second

// forcedAfter returns the fault in which the master is cut off with the holder, and an operator forces a failover after
// a wait. The servers' own failover is switched off, as it would race with the operator's.
func forcedAfter(wait time.Duration) fault {
	return func(t *testing.T, s *site) bool {
		force := func() { do(t, s.replicas[0], "cluster", "failover", "takeover") }
		if s.sentinels != nil {
			force = func() { forceSentinel(t, s.sentinels[0]) }
		}
		for _, watcher := range s.sentinels {
			do(t, watcher, "sentinel", "set", redisserver.MasterName, "quorum", len(s.sentinels)+1)
		}
		for _, replica := range s.replicas {
			configure(t, replica, settings{"cluster-replica-no-failover": "yes"})
		}
		configure(t, s.master, settings{"min-replicas-max-lag": fmt.Sprint(maxLag.Seconds())})
		first := take(t, s.holder, key, s.ttl)
		// WAIT asks for acknowledgements, so the last one comes just before the cut.
		s.stallReplicas(t, func() { do(t, s.master, "wait", len(s.replicas)+1, 10) })
		s.isolate(true)
		defer keepExtending(first, s.ttl)()
		time.Sleep(wait)
		force()
		return bothHeld(first, take(t, s.rivalAt(s.awaitPromotion(t)), key, s.ttl))
	}
}

// keyIsDeleted reports whether the first holder can still extend its lock, after its key was deleted and taken again.
func keyIsDeleted(firstValue, secondValue string) stage {
	return func(t *testing.T) bool {
		s := oneServer(t, setup{})
		first := take(t, s.holder, key, time.Minute, redislock.WithValue(firstValue))
		s.cutOffHolder()
		do(t, s.master, "del", key)
		second := take(t, s.rival, key, time.Minute, redislock.WithValue(secondValue))
		silence(s.ways[0], false)
		return first.Extend(ctx, time.Minute) == nil && bothHeld(first, second)
	}
}

// pipelineSelects lets a program write to another database, by the client that it shares with its manager or by another.
// Then it tries a held key.
func pipelineSelects(shared bool) stage {
	return func(t *testing.T) bool {
		server := redistest.Start(t)
		first := take(t, newManager(t, server.Client(nil)), key, time.Minute)
		client := server.Client(nil)
		m := newManager(t, client)
		if !shared {
			client = server.Client(nil)
		}
		_, err := client.Pipelined(ctx, func(p redis.Pipeliner) error {
			p.Select(ctx, 1)
			p.Incr(ctx, "visits")
			return nil
		})
		require.NoError(t, err)
		return bothHeld(first, try(m, key, time.Minute))
	}
}

// databaseIsCopied copies the keys that do not begin with except, if that is not empty. In the copy, the lease ends, and
// a program tries the key.
func databaseIsCopied(except string) stage {
	return func(t *testing.T) bool {
		server := redistest.Start(t)
		client := server.Client(nil)
		first := take(t, newManager(t, client), key, time.Minute)
		m := newManager(t, client)
		waiter := m.Lock(ctx, key, time.Minute)
		harness.AwaitWaiters(t, client, key, 1)
		awaitRest(t, m)
		for _, name := range client.Keys(ctx, "*").Val() {
			if except == "" || !strings.HasPrefix(name, except) {
				require.NoError(t, client.Copy(ctx, name, name, 1, false).Err())
			}
		}
		second := server.Client(func(o *redis.Options) { o.DB = 1 })
		require.NoError(t, second.PExpire(ctx, key, time.Millisecond).Err())
		await(t, "the copied lease ends", func() bool { return second.Exists(ctx, key).Val() == 0 })
		try(newManager(t, second), key, time.Minute)
		settle(waiter, 3*time.Second)
		return bothHeld(first, waiter)
	}
}
