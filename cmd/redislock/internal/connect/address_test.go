//go:build unix

package connect

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

// resolved reads the flags and the environment as a subcommand does, and connects to nothing.
func resolved(t *testing.T, env map[string]string, flags ...string) (*Servers, error) {
	t.Helper()
	s := parsed(t, env, flags...)
	return s, s.resolve()
}

func parsed(t *testing.T, env map[string]string, flags ...string) *Servers {
	t.Helper()
	s, root := New(clitest.Lookup(env)), new(cobra.Command)
	s.Flags(root)
	require.NoError(t, root.ParseFlags(flags))
	return s
}

// target describes where a server would connect.
func target(s *Servers) string {
	var all []string
	for _, node := range s.Nodes {
		text := fmt.Sprintf("%s:%s@%s/%d", node.Username, node.Password, node.Addr, node.DB)
		if node.TLSConfig != nil {
			text += "+tls"
		}
		all = append(all, text)
	}
	if o := s.Failover; o != nil {
		all = append(all, fmt.Sprintf("-> %s:%s@%s/%d", o.Username, o.Password, o.MasterName, o.DB))
	}
	return strings.Join(all, " ")
}

func TestSkipVerifyAppliesToEveryTopology(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--cluster", "--sentinel=m"} {
		s, err := resolved(t, nil, strings.Fields("-u rediss://db?skip_verify=true "+flags)...)
		require.NoError(t, err, flags)
		require.True(t, s.Nodes[0].TLSConfig.InsecureSkipVerify, flags)
	}
}

func TestAddressFormats(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, flags, auth, want string }{
		{text: "redis://u:p@db:7001/3", want: "u:p@db:7001/3"},
		{text: "db:7001", want: ":@db:7001/0"},
		{text: "127.0.0.1:7001", want: ":@127.0.0.1:7001/0"},
		{text: "localhost", want: ":@localhost:6379/0"},
		{text: "redis", want: ":@redis:6379/0"},
		{text: "redis:7001", want: ":@redis:7001/0"},
		{text: "[::1]:7001", want: ":@[::1]:7001/0"},
		{text: "::1", want: ":@[::1]:6379/0"},
		{text: "u:p@db:7001/3", want: "u:p@db:7001/3"},
		{text: "valkey://db/3", want: ":@db:6379/3"},
		{text: "valkeys://db", want: ":@db:6379/0+tls"},
		{text: "REDIS://db/", want: ":@db:6379/0"},
		{text: "redis://db?db=3", want: ":@db:6379/3"},
		{text: "/run/redis.sock", want: ":@/run/redis.sock/0"},
		{text: "./redis.sock", want: ":@./redis.sock/0"},
		{text: "unix:/run/redis.sock", want: ":@/run/redis.sock/0"},
		{text: "unix://u:p@/run/redis.sock?db=3", want: "u:p@/run/redis.sock/3"},
		{text: `"redis://db:7001"`, want: ":@db:7001/0"},
		{text: "'redis://db:7001'\r", want: ":@db:7001/0"},
		{text: "“redis://db:7001”", want: ":@db:7001/0"},
		{text: "\ufeff redis://db:7001/3 \r\n", want: ":@db:7001/3"},
		{text: "redis://:a%2Fb%23@db", want: ":a/b#@db:6379/0"},
		{text: "redis://:a@b,c;d:e@db", want: ":a@b,c;d:e@db:6379/0"},
		{text: "redis://p@db", want: ":p@db:6379/0"},
		{text: "db", auth: "a/b#\r", want: ":a/b#@db:6379/0"},
		{text: "redis://u@db", auth: "p", want: "u:p@db:6379/0"},
		{text: "redis://:p@db", auth: "other", want: ":p@db:6379/0"},
		{text: "/run/redis.sock", auth: "p", want: ":p@/run/redis.sock/0"},
		{text: "db:7001", flags: "--tls", want: ":@db:7001/0+tls"},
		{text: "db:7001/0", flags: "--cluster", auth: "p", want: ":p@db:7001/0"},
		{text: "db:26379/3", flags: "--sentinel=m", auth: "p", want: ":p@db:26379/0 -> :p@m/3"},
		{text: "redis://db:26379?password=a@b", flags: "--sentinel=m", want: ":@db:26379/0 -> :a@b@m/0"},
	} {
		flags := strings.Fields(c.flags)
		s, err := resolved(t, map[string]string{"REDIS_URL": c.text, "REDISCLI_AUTH": c.auth}, flags...)
		require.NoError(t, err, c.text)
		require.Equal(t, c.want, target(s), "REDIS_URL=%q", c.text)
		s, err = resolved(t, map[string]string{"REDIS_URL": "", "VALKEYCLI_AUTH": c.auth}, append(flags, "-u", c.text)...)
		require.NoError(t, err, c.text)
		require.Equal(t, c.want, target(s), "-u %q", c.text)
	}
	for _, list := range []string{"a:1 b:2", `"redis://a:1 redis://b:2"`, `"a:1" "b:2"`, "a:1\r\nb:2\r\n"} {
		for _, flag := range []string{"--cluster", "--quorum"} {
			s, err := resolved(t, map[string]string{"REDIS_URL": list}, flag)
			require.NoError(t, err, list)
			require.Equal(t, ":@a:1/0 :@b:2/0", target(s))
		}
	}
	s, err := resolved(t, nil)
	require.NoError(t, err)
	require.Equal(t, ":@127.0.0.1:6379/0", target(s))
}

func TestInvalidAddressesAreRejected(t *testing.T) {
	t.Parallel()
	files := selfSigned(t, "client")
	for _, c := range []struct{ text, flags, says string }{
		{"", "", "REDIS_URL is set but empty"},
		{" \r", "", "REDIS_URL is set but empty"},
		{`""`, "", "REDIS_URL is set but empty"},
		{"db", "--url=", "--url: it is empty"},
		{"redis://", "", "REDIS_URL: it names no host"},
		{"redis://:7001", "", "no host"},
		{"redis://:p@", "", "no host"},
		{"redis:///3", "", "no host"},
		{"redis://$HOST:7001", "", "variable"},
		{"redis://db:", "", "port"},
		{"redis://db:70010", "", "port"},
		{"redis://user:p", "", "@host is missing"},
		{"redis:db:7001", "", "followed by ://"},
		{"redis:/db", "", "followed by ://"},
		{"redis//db", "", "followed by ://"},
		{"http://db", "", "scheme is unknown"},
		{"REDIS_URL=redis://db", "", "precedes the scheme"},
		{`"redis://db`, "", "precedes the scheme"},
		{"redis://:#p@db", "", "# as %23"},
		{"redis://:a%zz@db", "", "% as %25"},
		{"redis://app:123/p@db", "", "/ as %2F"},
		{"redis://:?p@db", "", "? as %3F"},
		{"redis://app:123 p@db", "--cluster", "space as %20"},
		{"redis://db#3", "", "%23"},
		{"redis://fe80::1", "", "brackets"},
		{"redis://db/-1", "", "database"},
		{"redis://db/one", "", "database"},
		{"redis://db?db=", "", "database"},
		{"redis://db/1?db=2", "", "two databases"},
		{"redis://db?db=2;protocol=2", "", "separate them by &"},
		{"redis://db?nosuch=1", "", "unknown"},
		{"redis://db?read_timeout=soon", "", "read_timeout must be a duration"},
		{"redis://db?pool_size=99999999999", "", "pool_size is out of range"},
		{"redis://db?min_idle_conns=-99999999999", "--cluster", "min_idle_conns is out of range"},
		{"redis://db?max_idle_conns=1&max_idle_conns=99999999999", "--sentinel=m", "max_idle_conns is out of range"},
		{"unix:///run/redis.sock?read_buffer_size=99999999999", "", "read_buffer_size is out of range"},
		{"unix://run/redis.sock", "", "three slashes"},
		{"redis://a:1,redis://b:2", "", "separate URLs by spaces"},
		{"a:1,b:2", "--cluster", "separate URLs by spaces"},
		{"a:1 b:2", "", "--quorum, --cluster or --sentinel"},
		{"redis://db/3", "--cluster", "database 0"},
		{"redis://a redis://b/3", "--cluster", "URL 2: --cluster can only lock in database 0"},
		{"redis://a redis://b/3", "--sentinel=m", "database differs"},
		{"redis://a rediss://b", "--cluster", "scheme differs"},
		{"/run/redis.sock", "--cluster", "not a socket"},
		{"db", "--sentinel=", "name of the master"},
		{"redis://db?master_name=other", "--sentinel=m", "master_name differs"},
		{"db", "--cacert=ca.pem", "use rediss://"},
		{"rediss://db", "--cacert=/no/such/file", "--cacert: cannot read"},
		{"rediss://db", "--cacert=/dev/null", "no certificate"},
		{"rediss://db", "--key=/dev/null", "needs --cert"},
		{"rediss://db", "--cert=/dev/null", "--cert: the file has no certificate"},
		{"rediss://db", "--cert=" + files + ".key --key=" + files + ".crt", "--cert: the file has no certificate"},
		{"rediss://db", "--cert=" + files + ".crt", "private key"},
	} {
		_, err := resolved(t, map[string]string{"REDIS_URL": c.text}, strings.Fields(c.flags)...)
		require.ErrorContains(t, err, c.says, "%q %s", c.text, c.flags)
	}
}

func pick(r *rand.Rand, of ...string) string { return of[r.IntN(len(of))] }

// Whatever a password has in it, a URL either leads to its host or is refused in words that have no part of it.
func TestNoPasswordIsPrintedOrTakenForAHost(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	accepted := 0
	for range 5000 {
		password := clitest.NewSecret(r)
		text := pick(r, "redis://", "redis://", "redis://", "rediss://", "valkey://", "redis:", "redis:/", "redis//", "http://", "", `"redis://`) +
			pick(r, ":", "app:", "") + password.Text + "@db.test:7001" + pick(r, "", "", "/0", "/x", "?protocol=2", "\r")
		env, flags := map[string]string{"REDIS_URL": text}, strings.Fields(pick(r, "", "", "--cluster", "--quorum", "--sentinel=m"))
		if r.IntN(2) == 0 {
			env, flags = nil, append(flags, "--url", text)
		}
		s, err := resolved(t, env, flags...)
		if err != nil {
			password.NotIn(t, err.Error(), text)
			continue
		}
		accepted++
		require.Len(t, s.Nodes, 1, "%q", text)
		require.Equal(t, "db.test:7001", s.Nodes[0].Addr, "%q", text)

		s, err = resolved(t, map[string]string{"REDIS_URL": "redis://" + url.UserPassword("app", password.Text).String() + "@db.test:7001"})
		require.NoError(t, err)
		require.Equal(t, password.Text, s.Nodes[0].Password)
	}
	require.Greater(t, accepted, 200)
}

func TestInvalidHostIsNotEchoed(t *testing.T) {
	t.Parallel()
	for text, shown := range map[string]bool{"S3cret": false, "redis://db:6379@S3cret": false, "S3cret:6379": true, "S3cret.example": true} {
		u, err := parseAddress(text)
		require.NoError(t, err)
		failed := withoutWord(u, &net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: u.Hostname()}})
		require.ErrorContains(t, failed, "no such host")
		require.Equal(t, shown, strings.Contains(failed.Error(), "S3cret"), text)
	}
}
