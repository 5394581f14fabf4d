package harness

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// A Delayer is a network that holds up one request or one incoming message, while other connections go on.
type Delayer struct{ Request, incoming atomic.Pointer[delay] }

// A delay holds up the next data that contains part, until over is closed.
type delay struct {
	part string
	over chan struct{}
}

// InBubbleWithDelays runs a test in a bubble whose own client goes through a delayer. Those of b.another do not.
func InBubbleWithDelays(t *testing.T, b *Bubble, test func(t *testing.T, b *Bubble, d *Delayer)) {
	d := new(Delayer)
	b.Options = func(o *redis.Options) {
		dial := o.Dialer
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &delayedConn{Conn: conn, delayer: d}, nil
		}
	}
	InBubbleOf(t, b, func(t *testing.T, b *Bubble) { test(t, b, d) })
}

// HoldRequest holds up the next request that contains part. It arrives after deliver, even if the client has given up.
func (d *Delayer) HoldRequest(part string) (deliver func()) { return arm(&d.Request, part) }

// HoldIncoming holds up the next reply or message that contains part.
func (d *Delayer) HoldIncoming(part string) (deliver func()) { return arm(&d.incoming, part) }

func arm(slot *atomic.Pointer[delay], part string) (deliver func()) {
	x := &delay{part, make(chan struct{})}
	slot.Store(x)
	return sync.OnceFunc(func() { close(x.over) })
}

// trip returns the delay that applies to p, or nil.
func trip(slot *atomic.Pointer[delay], p []byte) *delay {
	if x := slot.Load(); x != nil && bytes.Contains(p, []byte(x.part)) && slot.CompareAndSwap(x, nil) {
		return x
	}
	return nil
}

type delayedConn struct {
	net.Conn
	delayer *Delayer
	holding atomic.Bool // a request has yet to arrive, so the connection stays open
}

func (c *delayedConn) Write(p []byte) (int, error) {
	x := trip(&c.delayer.Request, p)
	if x == nil {
		return c.Conn.Write(p)
	}
	c.holding.Store(true)
	go func(p []byte) {
		<-x.over
		_ = c.Conn.SetWriteDeadline(time.Time{}) // the client wrote it in time
		_, _ = c.Conn.Write(p)
		if !c.holding.Swap(false) { // the client has closed it meanwhile
			_ = c.Conn.SetReadDeadline(time.Time{})
			_, _ = c.Conn.Read(make([]byte, 4096))
			_ = c.Conn.Close()
		}
	}(bytes.Clone(p))
	return len(p), nil
}

func (c *delayedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if x := trip(&c.delayer.incoming, p[:n]); x != nil {
		<-x.over
	}
	return n, err
}

func (c *delayedConn) Close() error {
	if c.holding.Swap(false) {
		return nil
	}
	return c.Conn.Close()
}
