package servers

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestImitationSendsTheTextOnlyOfScriptsThatItChanges(t *testing.T) {
	harness.Parallel(t)
	server, script := redistest.Start(t), redis.NewScript("return 1")
	keeps, changes := server.Client(harness.Without("cluster").On), server.Client(harness.WithoutTimeInScripts.On)
	require.NoError(t, script.Eval(ctx, keeps, nil).Err())
	require.NoError(t, keeps.ScriptFlush(ctx).Err())
	require.ErrorContains(t, script.EvalSha(ctx, keeps, nil).Err(), "NOSCRIPT")
	require.NoError(t, script.EvalSha(ctx, changes, nil).Err())
}
