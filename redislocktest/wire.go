package redislocktest

import (
	"bytes"
	"context"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
)

// A wire connects the clients under test to the server. It uses in-process pipes, because a goroutine that waits for a
// socket would stop the clock of a bubble.
type wire struct {
	server *miniredis.Miniredis

	mu      sync.Mutex // guards what follows
	down    bool       // whether connections are refused
	delay   time.Duration
	changed chan struct{} // closed when delay changes, and replaced
	conns   map[*conn]struct{}
}

func newWire(server *miniredis.Miniredis) *wire {
	return &wire{server: server, changed: make(chan struct{}), conns: make(map[*conn]struct{})}
}

// A link is one client's part of a wire.
type link struct {
	wire *wire
	cut  bool // whether its connections are refused; guarded by wire.mu
}

// dial is the Dialer of the client.
func (l *link) dial(context.Context, string, string) (net.Conn, error) {
	w := l.wire
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.down || l.cut {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	pipe, err := w.server.Dial()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: pipe, wire: w, link: l, written: make(chan piece, 1000), ended: make(chan struct{})}
	w.conns[c] = struct{}{}
	go c.carry()
	return c, nil
}

// setDown ends all connections and refuses new ones, or lets them be made again.
func (w *wire) setDown(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = down
	w.endRefused()
}

// setCut is setDown for one client.
func (l *link) setCut(cut bool) {
	l.wire.mu.Lock()
	defer l.wire.mu.Unlock()
	l.cut = cut
	l.wire.endRefused()
}

// endRefused ends the connections that could not be made now. The caller holds the mutex.
func (w *wire) endRefused() {
	for c := range w.conns {
		if w.down || c.link.cut {
			c.end()
			delete(w.conns, c)
		}
	}
}

// setDelay sets the delay, which also applies to data in flight.
func (w *wire) setDelay(delay time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.delay = delay
	close(w.changed)
	w.changed = make(chan struct{})
}

// arrives waits until data written at the given time is due at the server. It reports whether the connection is still
// open by then.
func (w *wire) arrives(written time.Time, ended <-chan struct{}) bool {
	for {
		w.mu.Lock()
		delay, changed := w.delay, w.changed
		w.mu.Unlock()
		left := time.Until(written.Add(delay))
		if left <= 0 {
			return true
		}
		select {
		case <-time.After(left):
		case <-changed:
		case <-ended:
			return false
		}
	}
}

// A conn is a client's end of a pipe to the server. Like a socket, and unlike a plain pipe, it has a buffer: a client
// does not read during a large write, and the server must not have to wait for it to answer.
type conn struct {
	net.Conn
	wire    *wire
	link    *link
	written chan piece
	ended   chan struct{} // closed when the connection ends, by whichever side
	once    sync.Once
}

// A piece is the data from one call to Write.
type piece struct {
	data []byte
	at   time.Time
}

// carry forwards written data to the server until the connection ends.
func (c *conn) carry() {
	for {
		select {
		case p := <-c.written:
			if !c.wire.arrives(p.at, c.ended) {
				return
			}
			if _, err := c.Conn.Write(p.data); err != nil {
				_ = c.Close()
				return
			}
		case <-c.ended:
			return
		}
	}
}

func (c *conn) Write(p []byte) (int, error) {
	select {
	case <-c.ended:
		return 0, reset("write")
	case c.written <- piece{bytes.Clone(p), time.Now()}:
		return len(p), nil
	}
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		select {
		case <-c.ended:
			err = reset("read")
		default: // for example, the deadline has passed
		}
	}
	return n, err
}

// reset returns the network error for a connection that has ended.
func reset(op string) error {
	return &net.OpError{Op: op, Net: "tcp", Err: syscall.ECONNRESET}
}

// SetDeadline applies only to reads. Writes enter the buffer at once and may reach the server after the deadline.
func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }

func (c *conn) Close() error {
	c.wire.mu.Lock()
	delete(c.wire.conns, c)
	c.wire.mu.Unlock()
	c.end()
	return nil
}

func (c *conn) end() {
	c.once.Do(func() {
		close(c.ended)
		_ = c.Conn.Close()
	})
}
