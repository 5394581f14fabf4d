package troubles

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/test/resp"
)

// A network connects one process to the nodes.
type network struct {
	nodes     []*node
	roundTrip atomic.Int64                   // in ns
	dialTime  atomic.Int64                   // in ns
	tap       atomic.Pointer[func([]string)] // sees each command that is written

	mu    sync.Mutex
	conns []*conn
}

// dial is the client's Dialer. A subscription dials and greets in no time, whatever the trouble: go-redis holds a mutex
// meanwhile, and fake time stands still while a goroutine waits for a mutex.
func (n *network) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	subscribes := calledByPubSub()
	if !subscribes {
		select {
		case <-time.After(time.Duration(n.dialTime.Load() + n.roundTrip.Load())):
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
	}
	to := n.nodes[slices.IndexFunc(n.nodes, func(to *node) bool { return to.addr == addr })]
	if to.gone.Load() && !subscribes {
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
	}
	server, err := to.store.Dial()
	if err != nil {
		return nil, err
	}
	c := &conn{network: n, node: to, server: server, requests: newLane[[]string](), replies: newLane[[]byte]()}
	c.greets.Store(subscribes)
	go c.deliver()
	go c.answer()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = append(n.conns, c)
	return c, nil
}

func calledByPubSub() bool {
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers)])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		if strings.Contains(frame.Function, "(*PubSub).") {
			return true
		}
	}
	return false
}

func (n *network) each(do func(*conn)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		do(c)
	}
}

// A conn is the client's end of a connection. As with TLS, the client's pool cannot see that the server has closed it.
type conn struct {
	network  *network
	node     *node
	server   net.Conn
	requests *lane[[]string]
	replies  *lane[[]byte]

	greets   atomic.Bool // it belongs to a subscription, which has not subscribed yet
	silent   atomic.Bool // it swallows everything, and neither end learns that the other has closed it
	closed   atomic.Bool // by the client
	deadline atomic.Pointer[time.Time]

	unparsed, unread []byte
}

func (c *conn) oneWay() time.Duration {
	if c.greets.Load() {
		return 0
	}
	return time.Duration(c.network.roundTrip.Load() / 2)
}

func (c *conn) Write(p []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	c.unparsed = append(c.unparsed, p...)
	for {
		command, rest := resp.Cut(c.unparsed)
		if command == nil {
			return len(p), nil
		}
		c.unparsed = rest
		command[0] = strings.ToLower(command[0])
		if command[0] != "hello" && command[0] != "client" {
			c.greets.Store(false)
		}
		if tap := c.network.tap.Load(); tap != nil {
			(*tap)(command)
		}
		if !c.silent.Load() {
			c.requests.put(command, c.oneWay())
		}
	}
}

// deliver passes the requests on to the server, also those that were on their way when the client closed.
func (c *conn) deliver() {
	for {
		command, err := c.requests.take(nil)
		if err != nil {
			break
		}
		if !c.greets.Load() {
			c.node.awaitRunning()
		}
		if c.node.awaitUnpaused(command[0]) && c.closed.Load() {
			break // Redis drops the postponed commands of a client that has gone
		}
		request := fmt.Appendf(nil, "*%d\r\n", len(command))
		for _, arg := range command {
			request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(arg), arg)
		}
		if _, err := c.server.Write(request); err != nil {
			return
		}
	}
	if !c.silent.Load() {
		time.Sleep(time.Nanosecond) // in which the server runs what it has read
		_ = c.server.Close()
	}
}

// wrappedRefusal matches what miniredis puts before the refusal of a command in a script. Redis 7 puts nothing there.
var wrappedRefusal = regexp.MustCompile(`^-ERR .*?(READONLY|NOREPLICAS) `)

// answer passes the server's replies and messages on to the client.
func (c *conn) answer() {
	for reader := bufio.NewReader(c.server); ; {
		line, err := reader.ReadBytes('\n')
		if err != nil {
			break
		}
		if line[0] == '-' {
			line = wrappedRefusal.ReplaceAll(line, []byte("-$1 "))
		}
		// The masters of the cluster share a store, which also sends messages to the subscribers of one that hangs.
		mute := c.node.hung.Load() && !c.greets.Load()
		if !c.silent.Load() && !mute {
			c.replies.put(line, c.oneWay())
		}
	}
	c.replies.end(io.EOF)
}

func (c *conn) Read(p []byte) (n int, err error) {
	if len(c.unread) == 0 {
		c.unread, err = c.replies.take(&c.deadline)
	}
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	n = copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, err
}

func (c *conn) Close() error {
	c.closed.Store(true)
	c.requests.end(io.EOF)
	c.replies.end(net.ErrClosed)
	return nil
}

// cut closes the server's end.
func (c *conn) cut() { _ = c.server.Close() }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.deadline.Store(&t)
	c.replies.wake()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (c *conn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }

// A lane carries items in one direction, in order, each with a delay. It has one reader, and never blocks a writer.
type lane[T any] struct {
	mu      sync.Mutex
	items   []T
	due     []time.Time
	ended   error
	changed chan struct{}
}

func newLane[T any]() *lane[T] { return &lane[T]{changed: make(chan struct{}, 1)} }

func (l *lane[T]) put(item T, delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items, l.due = append(l.items, item), append(l.due, time.Now().Add(delay))
	if len(l.items) == 1 {
		l.wake()
	}
}

// end has take return err once the lane is empty.
func (l *lane[T]) end(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = err
	l.wake()
}

func (l *lane[T]) wake() {
	select {
	case l.changed <- struct{}{}:
	default:
	}
}

// take waits for the next item until the deadline, which may be nil or zero, and may change meanwhile.
func (l *lane[T]) take(deadline *atomic.Pointer[time.Time]) (item T, err error) {
	for {
		wait := time.Hour
		if deadline != nil {
			if until := deadline.Load(); until != nil && !until.IsZero() {
				wait = time.Until(*until)
			}
		}
		if wait <= 0 {
			return item, &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}
		}
		l.mu.Lock()
		if len(l.items) > 0 {
			wait = min(wait, time.Until(l.due[0]))
		} else {
			err = l.ended
		}
		arrived := wait <= 0
		if arrived {
			item, l.items, l.due = l.items[0], l.items[1:], l.due[1:]
		}
		l.mu.Unlock()
		if arrived || err != nil {
			return item, err
		}
		select {
		case <-l.changed:
		case <-time.After(wait):
		}
	}
}
