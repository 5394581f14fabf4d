package goredis

import (
	"context"
	"net"
	"reflect"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
	"github.com/stretchr/testify/require"
)

// subscribe connects, and then requires that a subscription and a message get through with NoRedial.
func subscribe(t *testing.T, m *miniredis.Miniredis, conn *redis.PubSub) {
	t.Helper()
	t.Cleanup(func() { _ = conn.Close() })
	next := func() any {
		msg, err := conn.ReceiveTimeout(NoRedial, patience)
		require.NoError(t, err)
		return msg
	}
	require.NoError(t, conn.Subscribe(t.Context(), "first"))
	require.IsType(t, new(redis.Subscription), next())
	require.NoError(t, conn.Subscribe(NoRedial, "c"))
	require.IsType(t, new(redis.Subscription), next())
	m.Publish("c", "text")
	require.Equal(t, &redis.Message{Channel: "c", Payload: "text"}, next())
}

func TestBrokenSubscriptionDoesNotReconnect(t *testing.T) {
	for name, c := range map[string]struct {
		ignoresContext, stopped bool
		connections             int
	}{
		"NoRedial":    {connections: 1},
		"stopDialing": {ignoresContext: true, stopped: true, connections: 1},
		"neither":     {ignoresContext: true, connections: 2},
	} {
		t.Run(name, func(t *testing.T) {
			m := miniredis.RunT(t)
			var dialed []net.Conn
			client := closing(t, redis.NewClient(&redis.Options{
				Addr: m.Addr(),
				Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
					if c.ignoresContext {
						ctx = context.Background()
					}
					conn, err := new(net.Dialer).DialContext(ctx, network, addr)
					if err == nil {
						dialed = append(dialed, conn)
					}
					return conn, err
				},
			}))
			conn, stopDialing := NewPubSub(client, patience)
			subscribe(t, m, conn)
			if c.stopped {
				stopDialing()
			}
			require.NoError(t, dialed[0].Close())
			_, err := conn.ReceiveTimeout(NoRedial, patience)
			require.Error(t, err)
			require.Len(t, dialed, c.connections)
			require.Equal(t, "tcp", client.Options().Network, "the application's options stay")
		})
	}
}

// A choppedConn reads at most size bytes at a time.
type choppedConn struct {
	net.Conn
	size int
}

func (c choppedConn) Read(p []byte) (int, error) { return c.Conn.Read(p[:min(len(p), c.size)]) }

func TestMessagesArriveWhereverAReadEnds(t *testing.T) {
	m := miniredis.RunT(t)
	for size := 1; size <= 40; size++ {
		client := closing(t, redis.NewClient(&redis.Options{
			Addr: m.Addr(), Protocol: 3,
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				return choppedConn{conn, size}, err
			},
		}))
		conn, _ := NewPubSub(client, patience)
		subscribe(t, m, conn)
		require.NoError(t, conn.Close())
	}
}

type fixedCredentials struct{}

func (fixedCredentials) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials("user", "password"), func() error { return nil }, nil
}

// Otherwise the client would grow each time that a manager rests.
func TestClosedSubscriptionDropsItsListener(t *testing.T) {
	m := miniredis.RunT(t)
	m.RequireUserAuth("user", "password")
	client := closing(t, redis.NewClient(&redis.Options{Addr: m.Addr(), StreamingCredentialsProvider: fixedCredentials{}}))
	listeners := reflect.ValueOf(client)
	for _, field := range []string{"streamingCredentialsManager", "credentialsListeners", "listeners"} {
		listeners = listeners.Elem().FieldByName(field)
	}
	conn, _ := NewPubSub(client, patience)
	subscribe(t, m, conn)
	require.Equal(t, 1, listeners.Len())
	require.NoError(t, conn.Close())
	require.Zero(t, listeners.Len())
}
