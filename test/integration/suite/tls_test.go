package suite

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/test/integration/harness"
)

// startTLS has a topology use such a server.
func startTLS(protocol int) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, _ *ground, on *topology) {
		_, addr, config := harness.StartTLSServer(t)
		client := func(protocol int) redis.UniversalClient {
			return redis.NewClient(&redis.Options{Addr: addr, TLSConfig: config, Protocol: protocol})
		}
		on.connectsBy(func() redis.UniversalClient { return client(protocol) })
		on.looksBy(t, client(3))
	}
}

// byTLS has servers that run already listen for TLS as well. It returns a dialer that uses
// that, whichever of its ports a server is known by: Redis 7.0 names only those for plain text,
// and so do sentinels.
func byTLS(t *testing.T, servers []*redisserver.Server) func(ctx context.Context, network, addr string) (net.Conn, error) {
	config, files := harness.Certificate(t)
	addrs := make(map[string]string)
	for _, s := range servers {
		addr, port := harness.FreeAddr(t)
		admin := redis.NewClient(&redis.Options{Addr: s.Addr})
		for _, set := range [][2]string{ // one by one, as Redis 6.2 has it
			{"tls-cert-file", files + ".crt"}, {"tls-key-file", files + ".key"}, {"tls-ca-cert-file", files + ".crt"}, {"tls-port", port},
		} {
			require.NoError(t, admin.ConfigSet(ctx, set[0], set[1]).Err(), set[0])
		}
		require.NoError(t, admin.Close())
		addrs[s.Addr], addrs[addr] = addr, addr
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addrs[addr] != "" {
			return (&tls.Dialer{Config: config}).DialContext(ctx, network, addrs[addr])
		}
		return new(net.Dialer).DialContext(ctx, network, addr) // a sentinel
	}
}

func onClusterByTLS(t *testing.T, g *ground, on *topology) {
	dial := byTLS(t, g.cluster().Servers)
	onCluster(func(o *redis.ClusterOptions) { o.Dialer = dial })(t, g, on)
}

func onSentinelsByTLS(t *testing.T, g *ground, on *topology) {
	sentinels := g.sentinels()
	dial := byTLS(t, append([]*redisserver.Server{sentinels.Master}, sentinels.Replicas...))
	onSentinels(func(o *redis.FailoverOptions) { o.Dialer = dial })(t, g, on)
}
