package goredis

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// A sentinel names one master, and knows no other Sentinels.
type sentinel struct {
	options *redis.FailoverOptions
	chosen  atomic.Int32 // how often a client has chosen it: the client then asks for the other Sentinels
	silent  atomic.Bool  // it does not answer lookups
	ignored chan bool    // has an item for each lookup that it did not answer
}

// newSentinel makes m a Sentinel. With an empty address, it knows no master.
func newSentinel(t *testing.T, m *miniredis.Miniredis, master string) *sentinel {
	s := &sentinel{ignored: make(chan bool, 100), options: &redis.FailoverOptions{
		MasterName: "main", SentinelAddrs: []string{m.Addr()}, ReadTimeout: 2 * patience, MaxRetries: -1,
	}}
	host, port, _ := net.SplitHostPort(master)
	require.NoError(t, m.Server().Register("SENTINEL", func(c *server.Peer, _ string, args []string) {
		switch question := strings.ToLower(args[0]); {
		case question == "sentinels":
			s.chosen.Add(1)
			c.WriteLen(0)
		case question == "replicas": // without any, a cluster client drops the Sentinel by itself
			c.WriteLen(1)
			c.WriteMapLen(3)
			for _, field := range []string{"ip", host, "port", port, "flags", "slave"} {
				c.WriteBulk(field)
			}
		case s.silent.Load():
			s.ignored <- true
		case master == "":
			c.WriteNull()
		default:
			c.WriteStrings([]string{host, port})
		}
	}))
	return s
}

// lookUps has, for both kinds of failover client, a function that makes one and returns its lookup.
var lookUps = map[string]func(*testing.T, *sentinel) func(context.Context) error{
	"client": func(t *testing.T, s *sentinel) func(context.Context) error {
		o := closing(t, redis.NewFailoverClient(s.options)).Options()
		return func(ctx context.Context) error { return LookUpMaster(ctx, o) }
	},
	"cluster client": func(t *testing.T, s *sentinel) func(context.Context) error {
		o := closing(t, redis.NewFailoverClusterClient(s.options)).Options()
		return func(ctx context.Context) error { _, err := o.ClusterSlots(ctx); return err }
	},
}

func TestFailoverClientsAreRecognized(t *testing.T) {
	m := miniredis.RunT(t)
	s := newSentinel(t, miniredis.RunT(t), m.Addr())
	require.True(t, IsSentinel(closing(t, redis.NewFailoverClient(s.options)).Options()))
	require.False(t, IsSentinel(newClient(t, m).Options()))
	require.True(t, IsSentinelCluster(closing(t, redis.NewFailoverClusterClient(s.options)).Options()))
	require.False(t, IsSentinelCluster(newCluster(t, m).Options()))
	require.False(t, IsSentinelCluster(closing(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{m.Addr()}})).Options()))
	require.False(t, IsSentinelCluster(nil))
}

func TestLookUpAsksTheSentinelAndNotTheMaster(t *testing.T) {
	master := miniredis.RunT(t)
	s := newSentinel(t, miniredis.RunT(t), master.Addr())
	client := closing(t, redis.NewFailoverClient(s.options))
	require.NoError(t, LookUpMaster(t.Context(), client.Options()))
	require.EqualValues(t, 1, s.chosen.Load())
	require.NoError(t, client.Ping(t.Context()).Err())
	require.Equal(t, 1, master.TotalConnectionCount(), "that of the ping")

	require.Error(t, lookUps["client"](t, newSentinel(t, miniredis.RunT(t), ""))(t.Context()))
}

func TestOnlyTheCustomErrorDropsASentinel(t *testing.T) {
	for name, newLookUp := range lookUps {
		t.Run(name, func(t *testing.T) {
			s := newSentinel(t, miniredis.RunT(t), miniredis.RunT(t).Addr())
			lookUp := newLookUp(t, s)
			require.NoError(t, lookUp(t.Context()))

			DropSentinel(lookUp, 0) // an ordinary cancelled context
			require.NoError(t, lookUp(t.Context()))
			require.EqualValues(t, 1, s.chosen.Load())

			DropSentinel(lookUp, time.Hour)
			require.NoError(t, lookUp(t.Context()))
			require.EqualValues(t, 2, s.chosen.Load())
		})
	}
}

func TestSentinelIsDroppedWhileALookUpReadsFromIt(t *testing.T) {
	for name, newLookUp := range lookUps {
		t.Run(name, func(t *testing.T) {
			s := newSentinel(t, miniredis.RunT(t), miniredis.RunT(t).Addr())
			lookUp := newLookUp(t, s)
			require.NoError(t, lookUp(t.Context()))
			s.silent.Store(true)
			done := make(chan bool, 2)
			go func() { _ = lookUp(t.Context()); done <- true }()
			receive(t, s.ignored)
			s.silent.Store(false)
			go func() { DropSentinel(lookUp, time.Hour); done <- true }()
			receive(t, done)
			receive(t, done)
			require.NoError(t, lookUp(t.Context()))
			require.Greater(t, s.chosen.Load(), int32(1))
		})
	}
}

// Otherwise, handshakes with a master that hangs would fill the client's pool, and leave no place to reach the new master.
func TestHandshakeEndsWithItsContext(t *testing.T) {
	web := httptest.NewTLSServer(nil) // for its certificate
	defer web.Close()
	m, err := miniredis.RunTLS(&tls.Config{Certificates: web.TLS.Certificates})
	require.NoError(t, err)
	t.Cleanup(m.Close)
	master, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer master.Close()
	require.NoError(t, master.SetDeadline(time.Now().Add(patience)))
	s := newSentinel(t, m, master.Addr().String())
	s.options.TLSConfig = web.Client().Transport.(*http.Transport).TLSClientConfig
	s.options.DialTimeout = 2 * patience
	o := closing(t, redis.NewFailoverClient(s.options)).Options()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	go func() { _, err := o.Dialer(ctx, "tcp", o.Addr); failed <- err }()
	conn, err := master.Accept()
	require.NoError(t, err)
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1)) // the handshake has begun
	require.NoError(t, err)
	cancel()
	require.ErrorIs(t, receive(t, failed), context.Canceled)
}

// With TLS, a dial of a master that hangs would not return, and the Sentinel would be blamed.
func TestLookingUpTheMasterDoesNotConnectToIt(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	o := &redis.Options{Network: "tcp", Addr: listener.Addr().String(), Dialer: func(_ context.Context, network, addr string) (net.Conn, error) {
		return tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, network, addr, new(tls.Config))
	}}
	require.NoError(t, LookUpMaster(t.Context(), o))
}
