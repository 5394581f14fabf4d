package cronlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

const guard = 2 * time.Minute

func TestRunTakesPlaceOnceAfterTheGuardsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, _ := adaptertest.Guarded(t, guard)
		begin, ran := time.Now(), new(adaptertest.Runs)
		all := []*instance{start(t.Context(), t, another()), start(t.Context(), t, another())}
		for _, i := range all {
			i.add(t, "1 0 * * *", ran.Job)
		}
		time.Sleep(2 * guard)
		require.Equal(t, map[int]int{120: 1}, ran.PerTick(begin, time.Second))
		require.Empty(t, append(all[0].told(), all[1].told()...))
	})
}

func TestRunsDoNotPileUpInTheGuardsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, _ := adaptertest.Guarded(t, guard)
		begin, ran := time.Now(), new(adaptertest.Runs)
		i := start(t.Context(), t, another())
		i.add(t, "@every 50s", ran.Job) // at 50 s, 100 s and 150 s
		time.Sleep(guard + 40*time.Second)
		require.Equal(t, map[int]int{120: 1, 150: 1}, ran.PerTick(begin, time.Second))
		require.Len(t, i.told(), 1)
		require.ErrorContains(t, i.told()[0], "restart guard")
	})
}

func TestRunFromBeforeAFailoverIsNotRepeatedAfterThePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, failOver := adaptertest.Guarded(t, guard)
		first, behind, ran := another(), another(), new(adaptertest.Runs)
		time.Sleep(guard + time.Second)
		at := time.Now()
		require.Empty(t, runDue(t, first, at, ran.Job))
		failOver()
		time.Sleep(15 * time.Second)
		require.Empty(t, runDue(t, behind, at, ran.Job))
		require.Equal(t, 1, ran.Count())
	})
}

func TestWaitForTheGuardEndsWithTheContextOrTheManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		another, _ := adaptertest.Guarded(t, guard)
		ctx, cancel := context.WithCancel(t.Context())
		begin, closing := time.Now(), another()
		all := map[error]*instance{context.Canceled: start(ctx, t, another()), redislock.ErrClosed: start(t.Context(), t, closing)}
		for _, i := range all {
			i.startDue("report", begin, func(context.Context) { t.Error("it has run") })
		}
		time.Sleep(5 * time.Second)
		cancel()
		require.NoError(t, closing.Close())
		for want, i := range all {
			<-i.cron.Stop().Done()
			require.ErrorIs(t, i.told()[0], want)
		}
		require.Less(t, time.Since(begin), 10*time.Second)
	})
}
