package asynqlock_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const fips = "GODEBUG=fips140=on" // with "only", asynq itself panics at the start

func TestReadmeProgram(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md",
		`"0 * * * *"`, `"@every 1s"`, "{ return ctx.Err() }", `{ log.Print("reporting"); return nil }`)
	t.Run("runs its job in one instance", func(t *testing.T) { adaptertest.RequireOneRunASecond(t, program, fips) })
	t.Run("logs no error at SIGTERM", func(t *testing.T) {
		run := program.Start(redistest.Start(t).Addr, "", fips)
		redistest.Await("reporting", 1, run)
		run.Signal(syscall.SIGTERM)
		require.NoError(t, run.Wait())
		require.Contains(t, redistest.Output(run), "Scheduler stopped")
		require.NotContains(t, redistest.Output(run), "ERROR")
	})
}

// The task takes its lock only once the manager of Limit refuses new ones.
func TestReadmeProgramLetsARunningTaskTakeALockAfterSIGTERM(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md", `"0 * * * *"`, `"@every 1s"`, `"syscall"`, `"syscall"; "errors"; "time"`,
		"perCustomer, err := asynqlock.Limit(", `var ofLimit *redislock.LockManager
		perCustomer, err := func(m *redislock.LockManager, n int, key func(*asynq.Task) string) (asynq.MiddlewareFunc, error) {
			ofLimit = m
			return asynqlock.Limit(m, n, key)
		}(`,
		"{ return ctx.Err() }", `{
			log.Print("works")
			nothing := func(context.Context) error { return nil }
			for !errors.Is(ofLimit.Do(ctx, "probe", time.Minute, nothing), redislock.ErrClosed) {
				time.Sleep(10 * time.Millisecond)
			}
			log.Print("error of its lock: ", manager.Do(ctx, "account", time.Minute, nothing))
			return nil
		}`)
	run := program.Start(redistest.Start(t).Addr, "", fips)
	redistest.Await("works", 1, run)
	run.Signal(syscall.SIGTERM)
	require.NoError(t, run.Wait())
	require.Contains(t, redistest.Output(run), "error of its lock: <nil>")
}
