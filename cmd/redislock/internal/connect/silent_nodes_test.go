//go:build unix

package connect

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/stretchr/testify/require"
)

func TestOnlyQuestionsForAnyNodeSkipASilentOne(t *testing.T) {
	const never, slow = time.Hour, 4 * time.Second
	//lint:ignore SA1019 go-redis itself sends this command
	slots := func(ctx context.Context, c *redis.Client) error { return c.ClusterSlots(ctx).Err() }
	shards := func(ctx context.Context, c *redis.Client) error { return c.ClusterShards(ctx).Err() }
	commands := func(ctx context.Context, c *redis.Client) error { return c.Command(ctx).Err() }
	keys := func(ctx context.Context, c *redis.Client) error { return c.MGet(ctx, "key").Err() }
	for name, c := range map[string]struct {
		ask              func(context.Context, *redis.Client) error
		node, other, end time.Duration
	}{
		"the list of nodes":     {slots, never, 0, minPatience},
		"the list of shards":    {shards, never, 0, minPatience},
		"the list of commands":  {commands, never, 0, minPatience},
		"all nodes are slow":    {slots, slow, slow, slow},
		"no other node answers": {slots, slow, never, slow},
		"a request for a key":   {keys, slow, 0, slow},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // for abandoned dials
				o := &redis.ClusterOptions{Dialer: clitest.DialAfter(map[string]time.Duration{"127.0.0.1:1": c.node, "127.0.0.1:2": c.other})}
				skipSilentNodes(o)
				probe, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if conn, err := o.Dialer(probe, "tcp", "127.0.0.1:2"); err == nil {
					conn.Close()
				}
				node := o.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: o.Dialer, Protocol: 2, DisableIdentity: true})
				defer node.Close()
				began := time.Now()
				err := c.ask(t.Context(), node)
				require.Equal(t, c.end, time.Since(began))
				require.Equal(t, c.node == never, err != nil, err)
			})
		})
	}
}

func TestSilentNodesAreSkippedUnlessTheURLSetsTheDials(t *testing.T) {
	for query, skips := range map[string]bool{"": true, "?read_timeout=2s": true, "?dial_timeout=9s": false, "?dialer_retries=2": false} {
		s, err := resolved(t, nil, "--cluster", "-u", "redis://db:7001"+query)
		require.NoError(t, err)
		require.Equal(t, skips, s.seeds.NewClient != nil, query)
	}
}
