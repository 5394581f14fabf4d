package pipeline

import (
	"bytes"
	"context"
	"encoding"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

// An imitatedCluster has two nodes. Its client expects the keys {b}… on the first, and {a}… on the second.
type imitatedCluster struct {
	nodes       [2]*miniredis.Miniredis
	addrs       [2]string
	failedDials [2]atomic.Int32 // how many of the next dials fail
	breaksIn    string          // "read" or "write": where a connection breaks once the second node has run a SET
	hook        redis.Hook      // of the client; may be nil
}

func newImitatedCluster(t *testing.T) *imitatedCluster {
	c := new(imitatedCluster)
	for i := range c.nodes {
		c.nodes[i] = miniredis.RunT(t)
		c.addrs[i] = c.nodes[i].Addr()
	}
	return c
}

// redirect makes a node answer every SET with MOVED or ASK.
func (c *imitatedCluster) redirect(node int, code string) {
	c.refuse(node, code+" 3300 "+c.addrs[1-node])
}

// refuse makes a node answer every SET with an error.
func (c *imitatedCluster) refuse(node int, reply string) {
	c.nodes[node].Server().SetPreHook(func(peer *server.Peer, command string, _ ...string) bool {
		if command == "SET" {
			peer.WriteError(reply)
		}
		return command == "SET"
	})
}

func (c *imitatedCluster) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	node := 0
	if strings.HasSuffix(c.addrs[1], addr) { // the client may drop a loopback host
		node = 1
	}
	if c.failedDials[node].Add(-1) >= 0 {
		return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, c.addrs[node])
	if err != nil || node == 0 {
		return conn, err
	}
	return &breakingConn{Conn: conn, breaksIn: c.breaksIn}, nil
}

// set sends one batch with a SET for each key, through a cluster client.
func (c *imitatedCluster) set(t *testing.T, keys ...string) *Batch[*echoRequest] {
	slots := []redis.ClusterSlot{
		{Start: 0, End: 8191, Nodes: []redis.ClusterNode{{Addr: c.addrs[0]}}},
		{Start: 8192, End: 16383, Nodes: []redis.ClusterNode{{Addr: c.addrs[1]}}},
	}
	client := redis.NewClusterClient(&redis.ClusterOptions{
		Dialer: c.dial, DialerRetries: 1, DialerRetryTimeout: time.Millisecond, MaxRetryBackoff: -1, MinRetryBackoff: -1,
		PoolSize: 100, DisableRoutingPolicies: true,
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) { return slots, nil },
	})
	defer client.Close()
	if c.hook != nil {
		client.AddHook(c.hook)
	}
	var s Server[*echoRequest]
	s.Init(new(Dispatcher), new(Budget), nil, client, nil)
	b := &Batch[*echoRequest]{Began: time.Now(), ctx: t.Context()}
	for _, key := range keys {
		b.Cmds = append(b.Cmds, NewCommand("set", key, "value", "nx"))
	}
	s.setStamps(b)
	s.exchange(b, new(wire))
	return b
}

type breakingConn struct {
	net.Conn
	breaksIn string
	broken   bool
}

func (c *breakingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil || c.breaksIn == "" || !bytes.Contains(p, []byte("\r\nset\r\n")) {
		return n, err
	}
	_, err = c.Conn.Read(make([]byte, 1))
	c.broken = true
	if err == nil && c.breaksIn == "write" {
		return n - 1, io.ErrClosedPipe
	}
	return n, err
}

func (c *breakingConn) Read(p []byte) (int, error) {
	if c.broken {
		return 0, io.EOF
	}
	return c.Conn.Read(p)
}

func requireFailures(t *testing.T, b *Batch[*echoRequest], want ...protocol.Failure) {
	t.Helper()
	for i, cmd := range b.Cmds {
		require.Equal(t, want[i], protocol.Classify(cmd.Err()), "%v", cmd)
	}
}

func TestResentCommandWithALostReplyMayHaveRun(t *testing.T) {
	for _, name := range []string{"MOVED read", "MOVED write", "ASK read", "ASK write"} {
		t.Run(name, func(t *testing.T) {
			c := newImitatedCluster(t)
			code, breaksIn, _ := strings.Cut(name, " ")
			c.redirect(0, code)
			c.breaksIn = breaksIn
			b := c.set(t, "{b}1", "{b}2")
			require.Eventually(t, func() bool { return len(c.nodes[1].Keys()) == 2 }, 5*time.Second, time.Millisecond)
			requireFailures(t, b, protocol.Unanswered, protocol.Unanswered)
		})
	}
}

func TestCommandWithALostReplyAfterAFailedDialMayHaveRun(t *testing.T) {
	c := newImitatedCluster(t)
	c.breaksIn = "write"
	c.failedDials[1].Store(1)
	requireFailures(t, c.set(t, "{a}1", "{a}2"), protocol.Unanswered, protocol.Unanswered)
}

func TestCommandThatWasNotResentHasNotRun(t *testing.T) {
	c := newImitatedCluster(t)
	c.redirect(0, "MOVED")
	c.failedDials[1].Store(1000)
	requireFailures(t, c.set(t, "{b}1", "{b}2"), protocol.Redirected, protocol.Redirected)
}

func TestCommandThatWasRedirectedEachTimeHasNotRun(t *testing.T) {
	c := newImitatedCluster(t)
	c.redirect(0, "MOVED")
	c.redirect(1, "MOVED")
	requireFailures(t, c.set(t, "{b}1", "{b}2"), protocol.Redirected, protocol.Redirected)
}

func TestUnreachableNodeDoesNotHideWhatAnotherHasRun(t *testing.T) {
	c := newImitatedCluster(t)
	c.failedDials[0].Store(1000)
	b := c.set(t, "{b}1", "{a}1", "{a}1")
	requireFailures(t, b, protocol.Unsent, protocol.Success, protocol.Empty)
	require.True(t, b.WasWritten())
}

func TestFailedResendIsAnOutageAndMayHaveRun(t *testing.T) {
	require.True(t, protocol.IsOutage(protocol.ErrResendFailed))
	require.Equal(t, protocol.Unanswered, protocol.Classify(protocol.ErrResendFailed))
}

// An encodingHook encodes the arguments after their replies, as one that counts bytes might. That looks like a resend.
type encodingHook struct{}

func (encodingHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (encodingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (encodingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			for _, arg := range cmd.Args() {
				if arg, ok := arg.(encoding.BinaryMarshaler); ok {
					_, _ = arg.MarshalBinary()
				}
			}
		}
		return err
	}
}

func TestFinalErrorBeforeAResendIsNoOutage(t *testing.T) {
	c := newImitatedCluster(t)
	c.hook = encodingHook{}
	c.refuse(0, "ERR unknown command 'set', with args beginning with: 'secret'")
	b := c.set(t, "{b}1")
	requireFailures(t, b, protocol.Unanswered)
	err := b.Cmds[0].Err()
	require.False(t, protocol.IsOutage(err))
	require.ErrorContains(t, err, "unknown command 'set'")
	require.NotContains(t, err.Error(), "secret")
}
