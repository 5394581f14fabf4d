package asynqlock_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgram(t *testing.T) {
	t.Parallel()
	const fips = "GODEBUG=fips140=on" // with "only", asynq itself panics at the start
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
