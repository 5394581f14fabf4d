package harness

import (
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

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The kinds of clients that speak to Redis by TLS: see TestSuiteOfClients.

// StartTLSServer starts a server that asks its clients for a certificate, and has one. It also returns the address and
// the configuration with which a client reaches it by TLS.
func StartTLSServer(t *testing.T) (*redistest.Server, string, *tls.Config) {
	config, files := Certificate(t)
	addr, port := FreeAddr(t)
	server := redistest.Start(t, "--tls-port", port, "--tls-auth-clients", "yes",
		"--tls-cert-file", files+".crt", "--tls-key-file", files+".key", "--tls-ca-cert-file", files+".crt")
	return server, addr, config
}

// FreeAddr returns an address on which nobody listens, and its port.
func FreeAddr(t *testing.T) (addr, port string) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, free.Close())
	addr = free.Addr().String()
	_, port, err = net.SplitHostPort(addr)
	require.NoError(t, err)
	return addr, port
}

// Certificate makes a certificate for servers and clients on this machine, which is
// signed by itself: for both, and in files for redis-server.
func Certificate(t *testing.T) (config *tls.Config, files string) {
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
