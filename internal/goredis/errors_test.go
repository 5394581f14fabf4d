package goredis

import (
	"strconv"
	"strings"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func TestErrorForAnUnknownMasterIsRecognized(t *testing.T) {
	s := newSentinel(t, miniredis.RunT(t), "")
	s.options.DialerRetries = 1
	err := closing(t, redis.NewFailoverClient(s.options)).Get(t.Context(), "key").Err()
	require.ErrorIs(t, err, redis.Nil)
	require.True(t, IsNoMasterNamed(err), err)
	require.False(t, IsNoMasterNamed(redis.Nil))
}

func TestErrorForAFailedMasterIsRecognized(t *testing.T) {
	m := miniredis.RunT(t)
	host := m.Host()
	port, err := strconv.Atoi(m.Port())
	require.NoError(t, err)
	m.Server().SetPreHook(func(c *server.Peer, name string, args ...string) bool {
		if name != "CLUSTER" || !strings.EqualFold(args[0], "shards") {
			return false
		}
		c.WriteLen(1)
		c.WriteMapLen(2)
		c.WriteBulk("slots")
		c.WriteLen(2)
		c.WriteInt(0)
		c.WriteInt(16383)
		c.WriteBulk("nodes")
		c.WriteLen(1)
		fields := []string{"id", "a", "endpoint", host, "ip", host, "role", "master", "health", "fail"}
		c.WriteMapLen(len(fields)/2 + 1)
		for _, field := range fields {
			c.WriteBulk(field)
		}
		c.WriteBulk("port")
		c.WriteInt(port)
		return true
	})
	client := closing(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{m.Addr()}, ReadTimeout: patience}))
	err = sendInPipeline(t, client, redis.NewCmd(t.Context(), "set", "key", "value"))
	require.ErrorIs(t, err, redis.ErrClusterTopologyUnhealthy)
	require.True(t, IsUnhealthyTopology(err), err)
	require.False(t, m.Exists("key"))
}
