package redistest

import (
	"context"
	"net"
	"reflect"
	"sync"

	"github.com/redis/go-redis/v9"
)

// Closer returns a function that closes a new client at once, as the end of its process would. The Close of go-redis 9.19
// waits for the replies in flight, which a frozen server never sends. There the connections are closed first.
func Closer(client *redis.Client) func() {
	open := new(sockets)
	if !GoRedisAtLeast(20) {
		client.AddHook(open)
	}
	return open.closerOf(client)
}

// clusterCloser is Closer for a cluster's client.
func clusterCloser(client *redis.ClusterClient) func() {
	open := new(sockets)
	if !GoRedisAtLeast(20) {
		client.OnNewNode(func(node *redis.Client) { node.AddHook(open) })
	}
	return open.closerOf(client)
}

// closers has what Closer has returned, for each client that is still open.
var closers sync.Map

// Close closes a client, and at once if this package has made it.
func Close(client redis.UniversalClient) {
	if reflect.TypeOf(client).Comparable() {
		if closer, ok := closers.Load(client); ok {
			closer.(func())()
			return
		}
	}
	_ = client.Close()
}

// sockets is a hook that remembers a client's connections.
type sockets struct {
	mu     sync.Mutex
	conns  []net.Conn
	closed bool
}

func (s *sockets) closerOf(client redis.UniversalClient) func() {
	closer := func() {
		closers.Delete(client)
		s.close()
		_ = client.Close()
	}
	closers.Store(client, closer)
	return closer
}

func (s *sockets) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, conn := range s.conns {
		_ = conn.Close()
	}
}

func (s *sockets) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := next(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.closed {
			_ = conn.Close()
			return nil, redis.ErrClosed
		}
		s.conns = append(s.conns, conn)
		return conn, nil
	}
}

func (*sockets) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (*sockets) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
