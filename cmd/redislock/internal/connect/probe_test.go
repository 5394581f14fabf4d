//go:build unix

package connect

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
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

// selfSigned writes a certificate for 127.0.0.1 to the returned path plus .crt, and its key to that path plus .key.
func selfSigned(t *testing.T, name string) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
	require.NoError(t, os.WriteFile(path+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
	return path
}

// startTLS starts a server that wants a client certificate, as Redis does by default, and returns its port for TLS.
func startTLS(t *testing.T, files string) (port string) {
	t.Helper()
	client := redistest.Start(t, "--tls-cert-file", files+".crt", "--tls-key-file", files+".key", "--tls-ca-cert-file", files+".crt").Client(nil)
	clitest.Eventually(t, func() bool { // another process may take the port first
		free, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return false
		}
		_, port, _ = net.SplitHostPort(free.Addr().String())
		free.Close()
		return client.ConfigSet(t.Context(), "tls-port", port).Err() == nil
	}, "it listens")
	return port
}

func TestConnectionVariants(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	t.Parallel()
	dir, err := os.MkdirTemp("", "") // the path of a socket must be short
	require.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "redis.sock")
	plain := redistest.Start(t, "--unixsocket", socket).Addr
	guarded := redistest.Start(t)
	require.NoError(t, guarded.Client(nil).ConfigSet(t.Context(), "requirepass", "S3cret").Err())
	ours, theirs := selfSigned(t, "ours"), selfSigned(t, "theirs")
	port := startTLS(t, ours)
	secure, trusting := "127.0.0.1:"+port, " --cacert "+ours+".crt"
	identified := " --cert " + ours + ".crt --key " + ours + ".key"
	node := redistest.StartCluster(t, 3, 0).Addrs()[0]
	sentinels := redistest.StartPatientSentinels(t, 1, 1).Sentinels
	sentinel, named := sentinels.Addrs()[0], " --sentinel "+sentinels.Name
	master := clitest.ClientOf(t, sentinels.Master)
	require.NoError(t, master.Do(t.Context(), "acl", "setuser", "app", "on", ">S3cret", "~*", "&*", "+@all").Err())

	for name, c := range map[string]struct{ flags, auth, says string }{
		"host and port":        {plain, "", ""},
		"socket":               {socket, "", ""},
		"needless password":    {plain, "S3cret", ""},
		"REDISCLI_AUTH":        {guarded.Addr, "S3cret", ""},
		"password alone":       {"valkey://S3cret@" + guarded.Addr, "", ""},
		"no password":          {guarded.Addr, "", "wants a password"},
		"no password, db 3":    {guarded.Addr + "/3", "", "wants a password"},
		"wrong password":       {guarded.Addr, "S3cret2", "refuses the user or the password"},
		"quoted password":      {guarded.Addr, `"S3cret"`, "quotes"},
		"no such database":     {plain + "/99", "", "DB index"},
		"mutual TLS":           {"rediss://" + secure + trusting + identified, "", ""},
		"--tls":                {secure + " --tls" + trusting + identified, "", ""},
		"TLS to a plain port":  {"rediss://" + plain, "", "does not speak TLS"},
		"plain to a TLS port":  {secure, "", "use rediss://"},
		"unknown authority":    {"rediss://" + secure, "", "--cacert"},
		"another name":         {"rediss://localhost:" + port + trusting + identified, "", "use a host name"},
		"self-signed":          {"rediss://" + secure, "", "skip_verify=true"},
		"self-signed, no name": {"rediss://localhost:" + port, "", "skip_verify=true"},
		"skip_verify":          {"rediss://localhost:" + port + "?skip_verify=true" + identified, "", ""},
		"no certificate":       {"rediss://" + secure + trusting, "", "client certificate"},
		"wrong certificate":    {"rediss://" + secure + trusting + " --cert " + theirs + ".crt --key " + theirs + ".key", "", "client certificate"},
		"node of a cluster":    {node, "", "use --cluster"},
		"sentinel":             {sentinel, "", "use --sentinel NAME; it knows " + sentinels.Name},
		"no sentinel":          {plain + named, "", "is not a sentinel"},
		"wrong master":         {sentinel + " --sentinel wrong", "", "no master of the name in --sentinel; it knows " + sentinels.Name},
		"the master's user":    {sentinel + "?username=app" + named, "S3cret", ""},
		"not the master's":     {sentinel + "?username=app&password=S3cret2" + named, "", "refuses the user or the password"},
		"a quorum's passwords": {guarded.Addr + " -u " + secure + " -u " + plain + " --quorum", "", "wants a password"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, command := range []string{"run key echo ran", "ls", "doctor", "serve --listen 0", "lead key echo ran"} {
				if (c.says == "" || name == "no such database") && strings.Contains("serve lead", strings.Fields(command)[0]) {
					continue // which go on
				}
				cmd := exec.Command(clitest.Program(t), strings.Fields("--url "+c.flags+" "+command)...)
				cmd.Env = []string{"REDISCLI_AUTH=" + c.auth}
				p := clitest.Nowhere(t).Launch(t, cmd)
				if c.says == "" {
					require.NotEmpty(t, p.Output(0), command)
					require.Empty(t, p.ErrOut.String(), command)
					continue
				}
				text := p.Output(exit.Unreachable) + p.ErrOut.String()
				require.Contains(t, text, c.says, command)
				require.NotContains(t, text, "S3cret")
			}
		})
	}
}

func TestSentinelMasterHasItsOwnPassword(t *testing.T) {
	t.Parallel()
	sentinels := redistest.StartPatientSentinels(t, 1, 1).Sentinels
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: sentinels.Addrs()[0]})
	defer sentinel.Close()
	require.NoError(t, sentinel.Set(t.Context(), sentinels.Name, "auth-pass", "S3cret").Err())
	require.NoError(t, clitest.ClientOf(t, sentinels.Master).ConfigSet(t.Context(), "requirepass", "S3cret").Err())

	p := clitest.Site("redis://:S3cret@"+sentinels.Addrs()[0]).Start(t, "--sentinel", sentinels.Name, "ls")
	p.Output(exit.Unreachable)
	require.Contains(t, p.ErrOut.String(), "add ?password=PASSWORD")
	clitest.Site("redis://"+sentinels.Addrs()[0]+"?password=S3cret").Output(t, 0, "--sentinel", sentinels.Name, "ls")
}

func TestQuorumToleratesAFrozenOrMisconfiguredMinority(t *testing.T) {
	t.Parallel()
	var servers [5]*redistest.Server
	args := []string{"--quorum"}
	for i := range servers {
		servers[i] = redistest.Start(t)
		args = append(args, "-u", servers[i].Addr)
	}
	require.NoError(t, servers[0].Client(nil).ConfigSet(t.Context(), "requirepass", "x").Err())
	servers[1].Freeze()
	defer servers[1].Thaw()
	require.Equal(t, "ran\n", clitest.Nowhere(t).Output(t, 0, append(args, "run", "key", "echo", "ran")...))
}

func TestANodeMayHaveACertificateForItsOwnName(t *testing.T) {
	t.Parallel()
	files := selfSigned(t, "ours")
	port := startTLS(t, files)
	s := security{cacert: files + ".crt", cert: files + ".crt", key: files + ".key"}
	require.NoError(t, s.load())
	// The name of the first node is only compared, never looked up.
	dial := s.dialer(&url.URL{Host: "first.test"}, &tls.Config{ServerName: "first.test"}, clitest.Within)
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + port, Dialer: dial})
	defer client.Close()
	require.NoError(t, client.Ping(t.Context()).Err())
	_, err := dial(t.Context(), "tcp", "localhost:"+port)
	require.ErrorAs(t, err, new(x509.HostnameError), "it is for neither name")
}
