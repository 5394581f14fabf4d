package cronlock_test

import (
	"testing"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgramRunsItsJobInOneInstance(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneRunASecond(t, redistest.BuildReadme(t, "README.md",
		`"* * * * *"`, `"@every 1s"`))
}

func TestReadmeProgramFinishesItsJobOnSIGTERM(t *testing.T) {
	t.Parallel()
	adaptertest.RequireWorkOutlastsSIGTERM(t, redistest.BuildReadme(t, "README.md", `"* * * * *"`, `"@every 1s"`,
		`log.Println("reporting", ctx.Err())`, `log.Print("works"); <-ctx.Done(); log.Print("has worked")`), nil)
}
