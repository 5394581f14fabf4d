package cronlock_test

import (
	"testing"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgramRunsItsJobInOneInstance(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md", `"* * * * *"`, `"@every 1s"`, `WithPrefix(`, `WithPrefix(os.Getenv("SERVICE")+`)
	t.Run("of one service", func(t *testing.T) { adaptertest.RequireOneRunASecond(t, program) })
	t.Run("of each of two services", func(t *testing.T) { adaptertest.RequireAllRunsOfTwoServices(t, program, redistest.Start(t).Addr) })
}

func TestReadmeProgramFinishesItsJobOnSIGTERM(t *testing.T) {
	t.Parallel()
	adaptertest.RequireWorkOutlastsSIGTERM(t, redistest.BuildReadme(t, "README.md", `"* * * * *"`, `"@every 1s"`,
		`log.Println("reporting", ctx.Err())`, `log.Print("works"); <-ctx.Done(); log.Print("has worked")`), nil)
}
