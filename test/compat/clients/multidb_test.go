package clients

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestMultiDBClientIsRejectedInEveryWrapper(t *testing.T) {
	server := redistest.Start(t)
	multi, err := redis.NewMultiDBClient(t.Context(), &redis.MultiDBOptions{
		Clients: []redis.MultiDBClientConfig{{Options: &redis.Options{Addr: server.Addr}}},
	})
	require.NoError(t, err)
	defer multi.Close()
	blocking, err := multi.AutoPipeline()
	require.NoError(t, err)
	async, err := multi.AsyncAutoPipeline()
	require.NoError(t, err)

	for name, client := range map[string]redis.UniversalClient{
		"plain":                 multi,
		"AutoPipeline":          blocking,
		"AsyncAutoPipeline":     async,
		"embedded AutoPipeline": struct{ redis.UniversalClient }{blocking},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := redislock.NewLockManager(client)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, "MultiDBClient")
			_, err = redislock.NewQuorumManager([]redis.UniversalClient{client, server.Client(nil), server.Client(nil)})
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, "MultiDBClient")
		})
	}
}
