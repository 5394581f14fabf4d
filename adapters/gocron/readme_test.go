package gocronlock_test

import (
	"testing"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgramRunsItsJobInOneInstance(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneRunASecond(t, redistest.BuildReadme(t, "README.md",
		`"* * * * *", false`, `"* * * * * *", true`, "30*time.Second", "900*time.Millisecond"))
}

func TestReadmeProgramFinishesItsJobOnSIGTERM(t *testing.T) {
	t.Parallel()
	adaptertest.RequireWorkOutlastsSIGTERM(t, redistest.BuildReadme(t, "README.md", `"* * * * *", false`, `"* * * * * *", true`,
		`log.Println("reporting", ctx.Err())`, `log.Print("works"); <-ctx.Done(); log.Print("has worked")`), nil)
}
