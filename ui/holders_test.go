package redislockui_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/redislock/redislock/ui/survey"
)

// process returns a manager that the page takes for another process, because it has another name.
func process(t *testing.T, locks *redislocktest.Manager, owner string) *redislock.LockManager {
	m, err := redislock.NewLockManager(locks.Client(), redislock.WithOwner(owner))
	require.NoError(t, err)
	t.Cleanup(func() { m.Close() })
	return m
}

func hold(t *testing.T, m *redislock.LockManager, key string, opts ...redislock.LockOption) *redislock.Lock {
	lock, err := m.Acquire(t.Context(), key, time.Hour, opts...)
	require.NoError(t, err)
	return lock
}

func byKey(rows []survey.State) map[string]survey.State {
	all := make(map[string]survey.State)
	for _, row := range rows {
		all[row.Key] = row
	}
	return all
}

func TestReadersPermitsAndMinimumHoldsAreListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := breakable(t)
		for _, name := range []string{"billing", "shipping"} {
			m := process(t, locks, name)
			require.NoError(t, m.RLock(t.Context(), "catalog", time.Hour).Wait().Err)
			_, err := m.Semaphore("exports", 4).Acquire(t.Context(), 2, time.Hour)
			require.NoError(t, err)
		}
		require.NoError(t, hold(t, locks.LockManager, "cron", redislock.WithMinHold(time.Minute)).Unlock())
		locks.Lock(t.Context(), "catalog", time.Hour)
		next := locks.Lock(t.Context(), "cron", time.Hour)
		go locks.Semaphore("exports", 4).Acquire(t.Context(), 1, time.Hour)

		b := openPage(t, page, "key=cron&sort=lease")
		time.Sleep(10 * time.Second)
		v := b.newest()
		require.Equal(t, []int{3, 3}, []int{v.Locks, v.Waiting})
		require.Equal(t, "cron", v.Rows[0].Key, "it is the first to be free")
		rows := byKey(v.Rows)
		require.Equal(t, "shared", rows["catalog"].Mode)
		require.Len(t, rows["catalog"].Holders, 2)
		require.Equal(t, "permits", rows["exports"].Mode)
		require.EqualValues(t, 4, rows["exports"].Limit)
		require.EqualValues(t, 2, rows["exports"].Holders[1].Weight)
		require.InDelta(t, 50, rows["cron"].FreeIn, 2)
		require.False(t, v.Key.Free)
		require.InDelta(t, 50, v.Key.FreeIn, 2)
		require.Len(t, v.Key.Queue, 1)

		answer := postBreak(t, page, map[string]string{"key": "cron", "holder": v.Key.MinHoldID})
		require.Equal(t, http.StatusNoContent, answer.Code, answer.Body.String())
		ended := time.Now()
		require.NoError(t, next.Wait().Err)
		require.Less(t, time.Since(ended), time.Second, "the minimum hold is over")
	})
}

func TestInexactAgeIsMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		hold(t, locks.LockManager, "plain")
		hold(t, locks.LockManager, "noted", redislock.WithNote(map[string]string{"job": "nightly"}))
		gone := process(t, locks, "gone") // it never tells its age, like an earlier release
		hold(t, gone, "silent")
		require.NoError(t, gone.Close())
		time.Sleep(time.Minute)
		b := openPage(t, page, "key=silent")
		time.Sleep(8 * time.Second)
		rows := byKey(b.newest().Rows)
		for _, silent := range []survey.State{rows["silent"], b.newest().Key.State} {
			require.True(t, silent.AtLeast)
			require.InDelta(t, 8, *silent.For, 1.5)
		}
		for _, key := range []string{"plain", "noted"} {
			require.False(t, rows[key].AtLeast, key)
			require.InDelta(t, 68, *rows[key].For, 1.5, key)
		}
	})
}

func TestLeadersWithStandbysRaiseNoWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		note := redislock.WithNote(map[string]string{"job": "nightly"})
		lead := func(m *redislock.LockManager, key string, opts ...redislock.LockOption) {
			go m.Lead(t.Context(), key, time.Minute, func(ctx context.Context) error { <-ctx.Done(); return nil }, opts...)
			time.Sleep(2 * time.Second)
		}
		one, two := process(t, locks, "one"), process(t, locks, "two")
		lead(one, "a")
		lead(two, "b", note)
		lead(one, "b") // each stands by for the other, which is a cycle
		lead(two, "a")
		hold(t, locks.LockManager, "Report", note) // is listed first, and its ErrNoLeader is no failure
		one.Lock(t.Context(), "Report", time.Hour)
		time.Sleep(3 * time.Second)

		b := openPage(t, page, "")
		time.Sleep(20 * time.Second)
		v := b.newest()
		rows := byKey(v.Rows)
		require.Equal(t, []bool{true, true, false}, []bool{rows["a"].Leader, rows["b"].Leader, rows["Report"].Leader})
		require.Equal(t, "Report", v.Longest.Key)
		require.Empty(t, v.Deadlocks)
	})
}

func TestCallerThatTheRestartGuardHoldsBackIsShownAsPaused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, err := redislockui.New()
		require.NoError(t, err)
		another, _ := adaptertest.Guarded(t, time.Minute)
		another(redislock.WithObserver(page)).Lock(t.Context(), "key", 15*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(20 * time.Second)
		require.InDelta(t, 40, listed(t, page, "")[0].PausedFor, 1)
		time.Sleep(41 * time.Second)
		require.Zero(t, listed(t, page, "")[0].PausedFor)
	})
}

func TestBreakGivesRunAGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := breakable(t)
		run := hold(t, locks.LockManager, "backup", redislock.WithNote(map[string]string{"by": "redislock run", "grace": "10s"}))
		next := process(t, locks, "next").Lock(t.Context(), "backup", time.Hour)
		time.Sleep(time.Second)
		answer := postBreak(t, page, map[string]string{"key": "backup", "holder": listed(t, page, "")[0].Holders[0].ID})
		require.Equal(t, http.StatusNoContent, answer.Code, answer.Body.String())
		broken := time.Now()
		<-run.Done()
		require.NoError(t, next.Wait().Err)
		require.InDelta(t, 11, time.Since(broken).Seconds(), 0.5)
	})
}
