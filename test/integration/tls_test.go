package integration

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/redisserver"
	"github.com/redislock/redislock/internal/redistest"
)

// The kinds of clients that speak to Redis by TLS: see TestSuiteOfClients.

// startTLSServer starts a server that asks its clients for a certificate, and has one. It also returns the address and
// the configuration with which a client reaches it by TLS.
func startTLSServer(t *testing.T) (*redistest.Server, string, *tls.Config) {
	config, files := certificate(t)
	addr, port := freeAddr(t)
	server := redistest.Start(t, "--tls-port", port, "--tls-auth-clients", "yes",
		"--tls-cert-file", files+".crt", "--tls-key-file", files+".key", "--tls-ca-cert-file", files+".crt")
	return server, addr, config
}

// startTLS has a topology use such a server.
func startTLS(protocol int) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, _ *ground, on *topology) {
		_, addr, config := startTLSServer(t)
		client := func(protocol int) redis.UniversalClient {
			return redis.NewClient(&redis.Options{Addr: addr, TLSConfig: config, Protocol: protocol})
		}
		on.connectsBy(func() redis.UniversalClient { return client(protocol) })
		on.looksBy(t, client(3))
	}
}

// freeAddr returns an address on which nobody listens, and its port.
func freeAddr(t *testing.T) (addr, port string) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, free.Close())
	addr = free.Addr().String()
	_, port, err = net.SplitHostPort(addr)
	require.NoError(t, err)
	return addr, port
}

// certificate makes a certificate for servers and clients on this machine, which is
// signed by itself: for both, and in files for redis-server.
func certificate(t *testing.T) (config *tls.Config, files string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "redislock"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	require.NoError(t, err)
	private, err := x509.MarshalECPrivateKey(key)
	require.NoError(t, err)
	crt := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	pair, err := tls.X509KeyPair(crt, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private}))
	require.NoError(t, err)

	files = filepath.Join(t.TempDir(), "redis")
	require.NoError(t, os.WriteFile(files+".crt", crt, 0o600))
	require.NoError(t, os.WriteFile(files+".key", pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private}), 0o600))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(crt)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}, files
}

// byTLS has servers that run already listen for TLS as well. It returns a dialer that uses
// that, whichever of its ports a server is known by: Redis 7.0 names only those for plain text,
// and so do sentinels.
func byTLS(t *testing.T, servers []*redisserver.Server) func(ctx context.Context, network, addr string) (net.Conn, error) {
	config, files := certificate(t)
	addrs := make(map[string]string)
	for _, s := range servers {
		addr, port := freeAddr(t)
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
