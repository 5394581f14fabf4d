package gocronlock_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgramRunsItsJobInOneInstance(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md",
		`"* * * * *", false`, `"* * * * * *", true`, "30*time.Second", "900*time.Millisecond", `WithPrefix(`, `WithPrefix(os.Getenv("SERVICE")+`)
	t.Run("of one service", func(t *testing.T) { adaptertest.RequireOneRunASecond(t, program) })
	t.Run("of each of two services", func(t *testing.T) { adaptertest.RequireAllRunsOfTwoServices(t, program, redistest.Start(t).Addr) })
}

func TestReadmeProgramFinishesItsJobOnSIGTERM(t *testing.T) {
	t.Parallel()
	adaptertest.RequireWorkOutlastsSIGTERM(t, redistest.BuildReadme(t, "README.md", `"* * * * *", false`, `"* * * * * *", true`,
		`log.Print("reporting")`, `log.Print("works"); <-ctx.Done(); log.Print("has worked")`), nil)
}

func TestReadmeProgramWithAnElectorRunsTheJobsOfTwoServices(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md", `"* * * * *", false`, `"* * * * * *", true`, `WithPrefix(`, `WithPrefix(os.Getenv("SERVICE")+`,
		"NewLocker(manager, 30*time.Second)", `NewElector(manager, "scheduler")`, `"time"`, "",
		"WithDistributedLocker", "WithDistributedElector", `Context(ctx, "report")`, "Context(ctx)")
	adaptertest.RequireAllRunsOfTwoServices(t, program, redistest.Start(t).Addr)
}

func TestReadmeProgramFailsIfItCutsAJobShort(t *testing.T) {
	t.Parallel()
	run := redistest.BuildReadme(t, "README.md", `"* * * * *", false`, `"* * * * * *", true`,
		"NewScheduler(", "NewScheduler(gocron.WithStopTimeout(time.Millisecond), ",
		`log.Print("reporting")`, `log.Print("works"); time.Sleep(time.Hour)`).Start(redistest.Start(t).Addr, "")
	redistest.Await("works", 1, run)
	run.Signal(syscall.SIGTERM)
	require.ErrorContains(t, run.Wait(), "exit status 1")
}

func TestReadmeProgramLogsAJobThatStopsEarly(t *testing.T) {
	t.Parallel()
	run := redistest.BuildReadme(t, "README.md", `"* * * * *", false`, `"* * * * * *", true`,
		"defer cancel()", `defer cancel(); log.Print("works"); <-ctx.Done()`).Start(redistest.Start(t).Addr, "")
	redistest.Await("works", 1, run)
	run.Signal(syscall.SIGTERM)
	redistest.Await("report failed: context canceled", 1, run)
}
