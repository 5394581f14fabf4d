package calls

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

func TestLanesOfAMasterShareItsBudget(t *testing.T) {
	cluster := redis.NewClusterClient(new(redis.ClusterOptions))
	defer cluster.Close()
	var masters [2]*redis.Client
	for i := range masters {
		masters[i] = redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
		defer masters[i].Close()
	}
	var b base.Base
	require.NoError(t, b.Init(nil))
	s := NewSender(&b, cluster, nil)
	first := s.BudgetOf(masters[0])
	require.NotSame(t, first, s.BudgetOf(masters[1]))
	require.Same(t, first, s.BudgetOf(masters[0]))
}
