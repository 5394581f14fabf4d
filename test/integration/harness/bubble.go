package harness

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
)

// A Bubble is a Redis, a client and a manager in fake time. Sleeping costs
// nothing, and synctest.Wait returns when all that can happen now has happened.
type Bubble struct {
	Server  *miniredis.Miniredis
	Client  *redis.Client
	Manager *redislock.LockManager
	Frozen  atomic.Bool                // nothing gets through any more, in either direction
	Deaf    atomic.Bool                // connections end when they subscribe
	Replica atomic.Bool                // all connections refuse writes
	Ear     atomic.Pointer[BubbleConn] // the connection that subscribed last, but for those of notices

	// LinesLeft, if above 0, is how many more lines of replies come through. With the
	// last of them its connection ends, and nothing gets through any more.
	LinesLeft atomic.Int64

	// Loses, if not nil, is part of a request. The next like it is carried out, and its connection
	// ends without the answer.
	Loses atomic.Pointer[string]

	// Swallows is likewise, but the request and all after it are swallowed.
	Swallows atomic.Pointer[string]

	Writes atomic.Int64 // counts what the client writes: a pipeline is one, on any connection

	Delay   atomic.Int64 // ns, of all that is written, and of each dial
	Refused atomic.Bool  // no connection is to be had
	Hole    atomic.Bool  // nor does anybody answer who dials

	Mu    sync.Mutex
	Conns []*BubbleConn // all that ever were

	Options func(*redis.Options) // of the client, before it is made; may be nil
	Wrapped bool                 // the manager gets the client in a type of its own
	Own     []redislock.Option   // of the manager

	Others []*Bubble // by another, to be ended with this one
}

// InBubble runs a test in a bubble.
func InBubble(t *testing.T, test func(t *testing.T, b *Bubble)) {
	InBubbleOf(t, &Bubble{}, test)
}

// InBubbleOf runs a test in a bubble of the given kind.
func InBubbleOf(t *testing.T, b *Bubble, test func(t *testing.T, b *Bubble)) {
	synctest.Test(t, func(t *testing.T) {
		b.Server = miniredis.NewMiniRedis()
		b.Server.ClockTTL(true)
		defer time.Sleep(10 * time.Minute) // for goroutines of the client that end by and by
		defer func() {
			synctest.Wait() // a dial that is under way would race with miniredis's end
			b.Server.Close()
		}()
		b.Begin(t)
		defer b.End(t) // also after a failure, as goroutines that are left are a panic
		defer b.endOthers(t)
		test(t, b)
	})
}

// ClientOptions returns the options for a client of the bubble's server. Every client that connects in fake time has to
// be made from them. The nodes of a quorum need different numbers.
func (b *Bubble) ClientOptions(node int) *redis.Options {
	options := &redis.Options{
		Addr:   fmt.Sprint("127.0.0.1:", 1+node), // an address, so that nothing is looked up
		Dialer: b.Dial,
		// Else the client holds a mutex while it greets a server, and fake time stands still for others who greet one.
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
	if b.Options != nil {
		b.Options(options)
	}
	return options
}

// Begin makes a manager, with a client of its own.
func (b *Bubble) Begin(t *testing.T) {
	b.Client = redis.NewClient(b.ClientOptions(0))
	b.Client.AddHook(Tracing(t))
	var err error
	b.Manager, err = redislock.NewLockManager(b.AsWrapped(b.Client), append([]redislock.Option{redislock.WithOwner("me")}, b.Own...)...)
	require.NoError(t, err)
}

// AddHook adds a hook to the client, which may be in use.
func (b *Bubble) AddHook(hook redis.Hook) { b.Client.AddHook(hook) }

// AsWrapped returns the client as the manager gets it.
func (b *Bubble) AsWrapped(client *redis.Client) redis.UniversalClient {
	if b.Wrapped {
		return wrappedClient{client}
	}
	return client
}

// A wrappedClient is what programs pass that count or trace what they send.
type wrappedClient struct{ redis.UniversalClient }

func (b *Bubble) Dial(ctx context.Context, _, _ string) (net.Conn, error) {
	time.Sleep(time.Duration(b.Delay.Load()))
	if b.Hole.Load() {
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
	}
	if b.Refused.Load() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	b.Mu.Lock()
	defer b.Mu.Unlock()
	conn, err := b.Server.Dial()
	if err != nil {
		return nil, err
	}
	c := newBubbleConn(conn, b)
	b.Conns = append(b.Conns, c)
	return c, nil
}

// Silence has all connections swallow what is written from here on. New ones work. What is under way is
// done first: else a connection that is about to be free would be missing, and the next request gets a new one.
func (b *Bubble) Silence() {
	synctest.Wait()
	b.SilenceNow()
}

// SilenceNow is silence for others than the test's own goroutine.
func (b *Bubble) SilenceNow() {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for _, c := range b.Conns {
		c.Silent.Store(true)
	}
}

func (b *Bubble) End(t *testing.T) {
	b.Frozen.Store(false)
	assert.NoError(t, b.Manager.Close())
	assert.NoError(t, b.Client.Close())
	time.Sleep(time.Duration(b.Delay.Load())) // for what is on its way
}

// Another is another process in the same bubble, with the same options.
func (b *Bubble) Another(t *testing.T) *Bubble { return b.AnotherAt(t, 0) }

// AnotherAt is Another with a Delay from the start. A manager with the restart guard sends its first request at once: if
// that overtook the Delay, the manager would take the server for a near one.
func (b *Bubble) AnotherAt(t *testing.T, delay time.Duration) *Bubble {
	other := &Bubble{Server: b.Server, Own: b.Own}
	other.Delay.Store(int64(delay))
	other.Begin(t)
	b.Others = append(b.Others, other)
	return other
}

// endOthers ends the other processes. What they would go on with takes real time.
func (b *Bubble) endOthers(t *testing.T) {
	for _, other := range b.Others {
		other.endOthers(t)
		other.End(t)
	}
}

// BubbleConn swallows what is written to a frozen server. And it has a buffer,
// as sockets have and net.Pipe has not: a client that writes a long pipeline
// does not read, and a server that answers meanwhile must not wait for it.
type BubbleConn struct {
	net.Conn
	bubble  *Bubble
	written chan []byte
	ended   chan struct{}
	closed  sync.Once
	Silent  atomic.Bool
	loses   atomic.Bool // the next answer
	demoted atomic.Bool // it leads to a former master
}

func newBubbleConn(conn net.Conn, b *Bubble) *BubbleConn {
	c := &BubbleConn{Conn: conn, bubble: b, written: make(chan []byte, 1000), ended: make(chan struct{})}
	go func() {
		for {
			select {
			case p := <-c.written:
				time.Sleep(time.Duration(b.Delay.Load()))
				_, _ = conn.Write(p)
			case <-c.ended:
				return
			}
		}
	}()
	return c
}

func (c *BubbleConn) Write(p []byte) (int, error) {
	c.bubble.Writes.Add(1)
	if bytes.Contains(p, []byte("subscribe\r\n")) {
		if c.bubble.Deaf.Load() {
			_ = c.Close()
			return 0, net.ErrClosed
		}
		if !bytes.Contains(p, []byte(protocol.NoticeChannel)) {
			c.bubble.Ear.Store(c)
		}
	}
	if part := c.bubble.Loses.Load(); part != nil && bytes.Contains(p, []byte(*part)) {
		c.bubble.Loses.Store(nil)
		c.loses.Store(true)
	}
	if part := c.bubble.Swallows.Load(); part != nil && bytes.Contains(p, []byte(*part)) {
		c.bubble.Swallows.Store(nil)
		c.Silent.Store(true)
	}
	request := bytes.Clone(p)
	if c.demoted.Load() || c.bubble.Replica.Load() {
		request = asRefusedByReplica(p)
	}
	if !c.bubble.Frozen.Load() && !c.Silent.Load() {
		select {
		case c.written <- request:
		case <-c.ended:
			return 0, net.ErrClosed
		}
	}
	return len(p), nil
}

func (c *BubbleConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.loses.Load() {
		_ = c.Conn.Close()
		return 0, io.EOF
	}
	for at, char := range p[:n] {
		if char == '\n' && c.bubble.LinesLeft.Load() > 0 && c.bubble.LinesLeft.Add(-1) == 0 {
			c.bubble.Frozen.Store(true)
			_ = c.Conn.Close()
			return at + 1, nil
		}
	}
	return n, err
}

// Deafen ends the last subscription, and others from here on.
func (b *Bubble) Deafen() {
	b.Deaf.Store(true)
	_ = b.Ear.Load().Conn.Close()
}

// MoveTo has connections lead to another server from now on, and ends all but the one
// that subscribed last.
func (b *Bubble) MoveTo(server *miniredis.Miniredis) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	b.Server = server
	for _, c := range b.Conns {
		if c != b.Ear.Load() {
			_ = c.Conn.Close()
		}
	}
}

func (c *BubbleConn) Close() error {
	c.closed.Do(func() { close(c.ended) })
	return c.Conn.Close()
}

// Cut ends all connections.
func (b *Bubble) Cut() {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for _, c := range b.Conns {
		_ = c.Conn.Close()
	}
}

// Keys returns the keys that Redis has, but for what the directory says of managers.
func (b *Bubble) Keys() []string {
	return slices.DeleteFunc(b.Server.Keys(), func(key string) bool { return strings.HasPrefix(key, protocol.ManagerOf("")) })
}

// KindsOfClients are bubbles whose clients wait for long, or for ever.
func KindsOfClients() map[string]*Bubble {
	return map[string]*Bubble{
		"default":                {},
		"no time-outs":           {Options: func(o *redis.Options) { o.ReadTimeout, o.WriteTimeout = -1, -1 }},
		"no deadlines":           {Options: func(o *redis.Options) { o.ReadTimeout, o.WriteTimeout = -2, -2 }},
		"long time-outs":         {Options: func(o *redis.Options) { o.ReadTimeout, o.DialTimeout = time.Minute, time.Minute }},
		"many retries":           {Options: func(o *redis.Options) { o.MaxRetries = 10 }},
		"wrapped":                {Wrapped: true},
		"wrapped, no time-outs":  {Wrapped: true, Options: func(o *redis.Options) { o.ReadTimeout = -1 }},
		"contexts, no time-outs": {Options: func(o *redis.Options) { o.ReadTimeout, o.ContextTimeoutEnabled = -1, true }},
	}
}

// OnKindsOfClients runs a test with each. Their pools are large: the client keeps timers for
// those that wait for a connection, and must not carry them from one bubble to another.
func OnKindsOfClients(t *testing.T, test func(t *testing.T, b *Bubble)) {
	for name, b := range KindsOfClients() {
		change := b.Options
		b.Options = func(o *redis.Options) {
			o.PoolSize = 200
			if change != nil {
				change(o)
			}
		}
		t.Run(name, func(t *testing.T) { InBubbleOf(t, b, test) })
	}
}

// WithoutEvents is for tests of who is told what: nobody looks at a line on account of
// keyspace events.
func WithoutEvents() *Bubble {
	return &Bubble{Own: []redislock.Option{redislock.WithKeyspaceEvents(redislock.KeyspaceOff)}}
}
