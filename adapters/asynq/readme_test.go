package asynqlock_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const fips = "GODEBUG=fips140=on" // with "only", asynq itself panics at the start

const pages = "for page := range" // begins the work of the README's task

// own returns the service's number for the one thing that it does not share with the other service.
const own = `
func own(thing string) string {
	if thing != os.Getenv("OWN") {
		return ""
	}
	return os.Getenv("SERVICE")
}
`

func TestReadmeProgram(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md",
		`"0 * * * *"`, `"@every 1s"`, pages, `log.Print("reporting"); `+pages,
		"Addr: redisAddr()", `Addr: redisAddr(), Password: os.Getenv("PASSWORD"), DB: map[string]int{"1": 1, "2": 2}[own("database")]`,
		"WithPrefix(", `WithPrefix(own("names")+`,
		"asynq.Config{", `asynq.Config{Queues: map[string]int{"queue"+own("names"): 1}, `,
		`[]byte("ann")`, `[]byte("ann"), asynq.Queue("queue"+own("names"))`,
		"func main()", own+"func main()")
	for _, apart := range []string{"database", "names"} {
		t.Run("runs the jobs of two services with their own "+apart, func(t *testing.T) {
			server := redistest.Start(t, "--requirepass", "secret")
			adaptertest.RequireAllRunsOfTwoServices(t, program, server.Addr, fips, "PASSWORD=secret", "OWN="+apart)
		})
	}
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
		`"report", report`, `"report", func(ctx context.Context, _ *asynq.Task) error {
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
