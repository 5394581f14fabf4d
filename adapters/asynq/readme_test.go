package asynqlock_test

import (
	"testing"

	"github.com/redislock/redislock/internal/adaptertest"
	"github.com/redislock/redislock/internal/redistest"
)

func TestReadmeProgramRunsItsJobInOneInstance(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneRunASecond(t, redistest.BuildReadme(t, "README.md",
		`"0 * * * *"`, `"@every 1s"`, "{ return ctx.Err() }", `{ log.Print("reporting"); return nil }`),
		"GODEBUG=fips140=on") // with "only", asynq itself panics at the start
}
