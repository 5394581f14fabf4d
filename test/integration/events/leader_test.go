package events

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/integration/harness"
)

// A sight is what Leaders has yielded, and when.
type sight struct {
	leader redislock.Leader
	err    error
	at     time.Time
}

// watch sends what Leaders yields, and closes the channel when it has ended.
func watch(ctx context.Context, m *redislock.LockManager) chan sight {
	seen := make(chan sight, 100)
	go func() {
		defer close(seen)
		for leader, err := range m.Leaders(ctx, "key") {
			seen <- sight{leader, err, time.Now()}
		}
	}()
	return seen
}

func TestLeaderIsKnownToOthers(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Another(t).Manager
		_, err := m.Leader(ctx, "key")
		require.ErrorIs(t, err, redislock.ErrNoLeader)
		require.EqualError(t, err, `redislock: leader "key": nobody leads`)

		terms, result := harness.Lead(ctx, b.Manager, 30*time.Second, redislock.WithProclaim("10.0.0.1:80"))
		first := <-terms
		began := time.Now()
		time.Sleep(time.Hour)
		leader, err := m.Leader(ctx, "key")
		require.NoError(t, err)
		host, _ := os.Hostname()
		require.Equal(t, "10.0.0.1:80", leader.Value)
		require.Equal(t, first.Token(), leader.Token)
		require.Equal(t, ownvalue.ID(redislock.FromContext(first.Ctx).Value()), leader.ID, "no owner value")
		require.Equal(t, redislock.Exclusive, leader.Mode)
		require.Equal(t, []any{host, os.Getpid(), false}, []any{leader.Host, leader.PID, leader.Foreign})
		require.Equal(t, "me", leader.Owner)
		require.WithinDuration(t, began, leader.Since, time.Millisecond)
		require.Greater(t, leader.Left, 19*time.Second)
		first.Result <- nil
		require.NoError(t, <-result)
		synctest.Wait()
		require.Equal(t, []string{protocol.FenceKey}, b.Keys(), "no record is left")
	})
}

// The key's holder is no caller of Lead. An earlier leader's record is not attributed to it, nor is a note taken for one.
func TestPlainHolderIsNotReportedAsLeader(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		terms, result := harness.Lead(ctx, b.Manager, time.Minute, redislock.WithProclaim("old"))
		first := <-terms
		synctest.Wait()
		b.Server.Del("key")
		other := b.Another(t).Manager
		for _, opts := range [][]redislock.LockOption{nil, {redislock.WithNote(map[string]string{"job": "1"})}} {
			l := harness.Acquire(t, other, "key", time.Minute, opts...)
			_, err := b.Manager.Leader(ctx, "key")
			require.ErrorIs(t, err, redislock.ErrNoLeader)
			require.NoError(t, l.Unlock())
		}

		require.NoError(t, b.Server.Set("key", "a secret"))
		_, err := b.Manager.Leader(ctx, "key")
		require.ErrorIs(t, err, redislock.ErrNoLeader)
		b.Server.Del("key")
		first.Result <- nil
		(<-terms).Result <- nil
		require.NoError(t, <-result)
	})
}

// Each change is told when it happens: an election, a resignation, with a successor or without,
// and the end of a lease.
func TestLeadersYieldsEachChange(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		short, cancel := context.WithCancel(ctx)
		seen := watch(short, b.Another(t).Manager)
		next := func(value string, at time.Time) redislock.Leader {
			t.Helper()
			s := <-seen
			require.NoError(t, s.err)
			require.Equal(t, value, s.leader.Value)
			require.Equal(t, value == "", s.leader.Token == 0)
			require.WithinDuration(t, at, s.at, 10*time.Millisecond)
			return s.leader
		}
		require.Equal(t, redislock.Leader{}, next("", time.Now()))
		time.Sleep(time.Minute)

		terms, result := harness.Lead(ctx, b.Manager, 30*time.Second, redislock.WithProclaim("a"))
		a := <-terms
		require.Equal(t, a.Token(), next("a", time.Now()).Token)
		mortal := b.Another(t)
		others, otherResult := harness.Lead(ctx, mortal.Manager, 30*time.Second, redislock.WithProclaim("b"))
		time.Sleep(time.Minute)
		a.Result <- nil
		require.NoError(t, <-result)
		second := <-others
		require.Equal(t, second.Token(), next("b", time.Now()).Token)

		time.Sleep(time.Minute + 5*time.Second)
		mortal.Frozen.Store(true)
		ends := time.Now().Add(b.Server.TTL("key"))
		next("", ends)
		<-second.Ctx.Done()
		mortal.Frozen.Store(false)
		second.Result <- nil
		third := <-others
		next("b", time.Now())
		third.Result <- nil
		require.NoError(t, <-otherResult)
		next("", time.Now())

		cancel()
		last := <-seen
		require.ErrorIs(t, last.err, context.Canceled)
		_, more := <-seen
		require.False(t, more)
	})
}

// Where no subscription is to be had, a change is noticed all the same, within 10 s.
func TestLeadersWithoutASubscription(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		watcher := b.Another(t)
		watcher.Deaf.Store(true)
		short, cancel := context.WithCancel(ctx)
		defer cancel()
		seen := watch(short, watcher.Manager)
		<-seen
		for range 10 {
			terms, result := harness.Lead(ctx, b.Manager, time.Minute)
			term := <-terms
			start := time.Now()
			require.Equal(t, term.Token(), (<-seen).leader.Token)
			require.LessOrEqual(t, time.Since(start), 10*time.Second)
			term.Result <- nil
			require.NoError(t, <-result)
			start = time.Now()
			require.Zero(t, (<-seen).leader)
			require.LessOrEqual(t, time.Since(start), 10*time.Second)
		}
	})
}

// Nothing changes, and next to nothing is sent; an outage is no change.
func TestLeadersSendsFewRequestsWhenIdle(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		watcher := b.Another(t)
		seen := watch(ctx, watcher.Manager)
		<-seen
		before := b.Server.CommandCount()
		time.Sleep(10 * time.Minute)
		looks, pings := 10*60/10, 10*60/10
		require.LessOrEqual(t, b.Server.CommandCount()-before, looks*2+pings+10) // and what a new connection sends

		terms, result := harness.Lead(ctx, b.Manager, 30*time.Second)
		term := <-terms
		<-seen
		before = b.Server.CommandCount()
		time.Sleep(10 * time.Minute)
		renewals, records, descriptions, leaderPings := 10*60/10, 10*60/30, 10, 10*60/2
		require.LessOrEqual(t, b.Server.CommandCount()-before, looks*4+2*pings+leaderPings+renewals*4+records*7+descriptions*5+10)
		watcher.Frozen.Store(true)
		time.Sleep(time.Minute)
		watcher.Frozen.Store(false)
		time.Sleep(time.Minute)
		require.Empty(t, seen)
		term.Result <- nil
		require.NoError(t, <-result)
		require.Zero(t, (<-seen).leader)

		require.NoError(t, watcher.Manager.Close())
		require.ErrorIs(t, (<-seen).err, redislock.ErrClosed)
		for _, err := range watcher.Manager.Leaders(ctx, "key") {
			require.ErrorIs(t, err, redislock.ErrClosed)
		}
		_, err := watcher.Manager.Leader(ctx, "key")
		require.ErrorIs(t, err, redislock.ErrClosed)
	})
}

// Redis stands still, and the client's time-outs are long.
func TestLeaderReturnsInTimeWhileRedisHangs(t *testing.T) {
	harness.SkipIfShort(t)
	harness.OnKindsOfClients(t, func(t *testing.T, b *harness.Bubble) {
		b.Frozen.Store(true)
		harness.RequireTakesAtMost(t, 5*time.Second, func() {
			_, err := b.Manager.Leader(ctx, "key")
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		harness.RequireTakesAtMost(t, time.Second, func() {
			_, err := b.Manager.Leader(short, "key")
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
		short, cancel = context.WithTimeout(ctx, time.Minute)
		defer cancel()
		harness.RequireTakesAtMost(t, time.Minute, func() {
			for _, err := range b.Manager.Leaders(short, "key") {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
		})
	})
}

func TestElector(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		e := b.Manager.Elector("key", 30*time.Second, redislock.WithProclaim("a"))
		require.False(t, e.IsLeader())
		short, resign := context.WithCancel(ctx)
		result := make(chan error, 1)
		go func() { result <- e.Run(short) }()
		synctest.Wait()
		before := b.Server.CommandCount()
		require.True(t, e.IsLeader())
		term, number, leads := e.Context()
		require.True(t, leads)
		require.NoError(t, term.Err())
		require.Equal(t, redislock.FromContext(term).Token(), number)
		require.Equal(t, before, b.Server.CommandCount())
		require.ErrorIs(t, e.Run(ctx), redislock.ErrInvalidArgument)

		b.Frozen.Store(true)
		time.Sleep(30 * time.Second)
		require.False(t, e.IsLeader())
		require.ErrorIs(t, context.Cause(term), redislock.ErrLost)
		ended, none, leads := e.Context()
		require.Error(t, ended.Err())
		require.Zero(t, none)
		require.False(t, leads)
		b.Frozen.Store(false)
		time.Sleep(30 * time.Second)
		_, later, leads := e.Context()
		require.True(t, leads)
		require.Greater(t, later, number)

		term, _, _ = e.Context()
		require.NoError(t, redislock.FromContext(term).Unlock())
		synctest.Wait()
		_, next, _ := e.Context()
		require.Greater(t, next, later, "it campaigns again after an Unlock too")

		resign()
		require.ErrorIs(t, <-result, context.Canceled)
		require.False(t, e.IsLeader())
		require.False(t, b.Server.Exists("key"))
		require.ErrorIs(t, e.Run(ctx), redislock.ErrInvalidArgument)

		other := b.Manager.Elector("key", 30*time.Second)
		go func() { result <- other.Run(ctx) }()
		synctest.Wait()
		require.True(t, other.IsLeader())
		require.NoError(t, b.Manager.Shutdown(ctx))
		require.ErrorIs(t, <-result, redislock.ErrClosed)
		require.False(t, other.IsLeader())
	})
}
