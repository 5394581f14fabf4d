package pubsub

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A User chooses the channels of a subscription and handles their messages.
type User interface {
	// These are called with the mutex held.

	// HasEnded reports whether the client was closed, so that no new connection can be made.
	HasEnded() bool

	// IsUnused reports whether there is nothing to listen for.
	IsUnused() bool

	// LeaveUnneeded gives up channels that nobody needs at present. It is called when the server is unreachable.
	LeaveUnneeded()

	// Channels returns the channels to subscribe to: the first ones, with which a connection begins, and the others.
	Channels() (first, others []string)

	// Interrupted is called when messages stop arriving. first reports whether this is the first failure in a row.
	Interrupted(err error, first bool)

	// OnBusy is called when the server was busy, and may not have carried out a request.
	OnBusy(conn *redis.PubSub)

	// The others are called without it.

	// Opened is called when a channel begins to deliver messages. An error ends the connection.
	Opened(channel string) error

	// Left is called when a channel was left. For a first channel, it is called only if the server dropped it unasked.
	Left(channel string)

	// OnMessage handles a message.
	OnMessage(channel, message string)

	// OnIdle is called when nothing has arrived for a while.
	OnIdle()

	// OnRedirect is called when a channel belongs to another server.
	OnRedirect(err error)

	// Forbidden is called when the server refuses some of the other channels, for whatever reason.
	Forbidden(conn *redis.PubSub, err error)

	// Check makes sure that the server publishes on the other channels. It reports whether they are worth subscribing
	// to for now, and whether they have to be requested again.
	Check(conn *redis.PubSub) (useful, anew bool)
}

// Options say where and how a subscription is made.
type Options struct {
	RTT    *pipeline.RoundTrip
	Client redis.UniversalClient // of the server

	PrimaryPrefix string // the prefix of the first channels, with which a connection begins
	NeedsPrimary  bool   // the connection is useless without the first channels
	Sharded       bool   // the first channels are sharded by cluster slot

	// Quiet is for a subscription that no caller waits for. It pings only after Suspect, so its User has to notice a
	// silent connection, and it pauses for longer between attempts to connect. It needs a first channel, not sharded.
	Quiet bool

	// OnDown is called, without the mutex, for each failed attempt once the subscription cannot be made: the server
	// refuses it, or attempts have failed for a while. It may be nil.
	OnDown func(cause error, lasted time.Duration)
}

// A phase is what a subscription is doing.
type phase uint8

const (
	stopped    phase = iota
	connecting       // or pausing before it does
	open             // changes can be sent over its connection
)

// A Subscription is guarded by the mutex.
type Subscription struct {
	base *base.Base
	opts Options
	user User

	phase   phase
	heard   atomic.Uint64   // the number of messages received; not guarded
	suspect bool            // a check that messages still arrive is in progress
	conn    *redis.PubSub   // nil: no connection
	changed map[string]bool // channels to subscribe to or, if false, to leave
	leaving map[string]int  // the unanswered requests to leave each first channel
	asked   []string        // the first channel of each unanswered request about the other channels, in order
	syncing bool            // a goroutine carries out the changes
	outage  outage

	checked bool // User.Check was called for this connection, and need not be called again
	apart   bool // each of the other channels is requested separately
}

const (
	idleBeforePing = 3 * time.Second
	beginTimeout   = 700 * time.Millisecond // for the first answer: callers wait for it, a second at most

	// PongTimeout is how long the reply to a ping may take if the round trip is short.
	PongTimeout = time.Second

	// connectTimeout is how long the first attempt to connect may take if the round trip is short. It doubles for each
	// further attempt, up to maxConnect or the client's DialTimeout, whichever is longer.
	connectTimeout = 250 * time.Millisecond
	maxConnect     = 5 * time.Second

	// maxBackoff bounds the pause before the next attempt.
	maxBackoff = 250 * time.Millisecond

	// maxQuietBackoff replaces it for a Quiet subscription, unless the server has refused that.
	maxQuietBackoff = 2 * time.Second

	// maxUnneeded is how many attempts in a row may fail before a subscription without waiters stops trying until the
	// next waiter arrives. Each attempt costs the server a connection.
	maxUnneeded = 6
)

// Init makes a subscription ready.
func (s *Subscription) Init(b *base.Base, opts Options, user User) {
	s.base, s.opts, s.user = b, opts, user
	s.changed, s.leaving = make(map[string]bool), make(map[string]int)
}

// Start starts the subscription, unless it is already running. The caller holds the mutex.
func (s *Subscription) Start() {
	if s.phase == stopped && !s.base.Closed() {
		s.phase = connecting
		s.base.Running.Add(1)
		go s.run()
	}
}

// IsRunning reports whether the subscription is listening or connecting.
func (s *Subscription) IsRunning() bool { return s.phase != stopped }

// IsCurrent reports whether conn is the current connection.
func (s *Subscription) IsCurrent(conn *redis.PubSub) bool { return s.conn == conn }

// SetConn makes conn the current connection. It is for tests.
func (s *Subscription) SetConn(conn *redis.PubSub) { s.conn = conn }

// ConnectTimeout returns how long connecting may take after the given number of failures. A new connection takes five
// round trips. The caller does not hold the mutex.
func (s *Subscription) ConnectTimeout(failures int) time.Duration {
	most := max(maxConnect, dialTimeout(s.opts.Client))
	s.base.Mu.LockFirst()
	defer s.base.Mu.Unlock()
	limit := pipeline.FirstStall
	if rtt := s.opts.RTT.Estimate(); rtt > 0 {
		limit = max(connectTimeout, 10*rtt, s.opts.RTT.Connect()*3/2)
	}
	return min(limit<<min(failures, 10), most)
}

// dialTimeout returns how long the client gives its dialer. A client that does not tell gets half a minute.
func dialTimeout(client redis.UniversalClient) time.Duration {
	switch c := client.(type) {
	case interface{ Options() *redis.Options }:
		return c.Options().DialTimeout
	case interface{ Options() *redis.ClusterOptions }:
		return c.Options().DialTimeout
	}
	return 30 * time.Second
}

// within stretches a time limit if the round trip is long.
func (s *Subscription) within(limit time.Duration) time.Duration {
	s.base.Mu.LockFirst()
	defer s.base.Mu.Unlock()
	return s.opts.RTT.Stretch(limit)
}

// losesPushes says that this go-redis may mishandle a message in RESP3: 9.19 drops one whose name straddles the end of
// what it has read so far, and up to 9.21 a very short one may be held back. RESP2 does not pass that code.
var losesPushes = redis.Version() < "9.22"

// newPubSub returns a PubSub that has sent nothing yet, and a function that stops it from connecting again.
func (s *Subscription) newPubSub(limit time.Duration) (conn *redis.PubSub, last func()) {
	c, ok := s.opts.Client.(*redis.Client)
	if !ok {
		return s.opts.Client.Subscribe(NoRedial), func() {}
	}
	shared := c.Options()
	if c = c.WithTimeout(limit); c.Options() == shared { // so far it copies them; those of the application must not change
		return c.Subscribe(NoRedial), func() {}
	}
	if losesPushes {
		c.Options().Protocol = 2
	}
	return c.Subscribe(NoRedial), func() {
		c.Options().Network = "none" // for dialers that ignore contexts, such as the TLS dialer
	}
}

// CheckConnection checks the connection now instead of after a long silence, because an expected message has not arrived. The
// caller holds the mutex.
func (s *Subscription) CheckConnection() {
	conn := s.conn
	if s.phase != open || s.suspect || s.base.Closed() {
		return
	}
	s.suspect = true
	heard := s.heard.Load()
	go func() { _ = conn.Ping(NoRedial) }()
	s.base.Mu.AfterFirst(s.opts.RTT.Stretch(PongTimeout), func() {
		s.suspect = false
		if s.conn == conn && s.heard.Load() == heard {
			s.Reconnect()
		}
	})
}

// Reconnect resubscribes to all channels over a new connection. The caller holds the mutex.
func (s *Subscription) Reconnect() {
	if conn := s.conn; conn != nil {
		s.base.Mu.Later(func() { _ = conn.Close() }) // Close may have to wait for a dial
	}
}

// Close ends the connection, and with it the goroutines that use it. The begin method handles a connection that is
// still being made, as PubSub.Close would have to wait for it.
func (s *Subscription) Close() {
	s.base.Mu.LockFirst()
	conn, isOpen := s.conn, s.phase == open
	s.base.Mu.Unlock()
	if isOpen {
		_ = conn.Close()
	}
}

// run keeps the subscription up for as long as it is used. It is started by Start.
func (s *Subscription) run() {
	m := &s.base.Mu
	defer s.base.Running.Done()
	for failures, dials := 0, 0; ; failures++ {
		limit := s.ConnectTimeout(dials)
		conn, last := s.newPubSub(limit)
		m.LockFirst()
		if failures > maxUnneeded {
			s.user.LeaveUnneeded()
		}
		if s.base.Closed() || s.user.HasEnded() || s.user.IsUnused() {
			s.phase = stopped
			m.Unlock()
			_ = conn.Close()
			return
		}
		s.conn = conn
		m.Unlock()

		began := time.Now()
		err := protocol.MarkSetupError(s.begin(conn, limit, last))
		dials++
		if err == nil {
			dials = 0
			err = s.receive(conn)
		}
		if time.Since(began) > time.Second {
			failures = 0
		}
		_ = conn.Close()

		m.LockFirst()
		s.conn, s.phase, s.apart, s.asked = nil, connecting, false, nil
		clear(s.leaving)
		s.failed(err)
		s.user.Interrupted(err, failures == 0)
		m.Exit()
		if pause := s.pause(failures, err); pause > 0 {
			select {
			case <-time.After(pause):
			case <-s.base.Quit.Done():
			}
		}
	}
}

// pause returns how long to wait before the next attempt to connect.
func (s *Subscription) pause(failures int, err error) time.Duration {
	switch {
	case s.opts.Quiet && protocol.Classify(err) == protocol.Final:
		return pipeline.MaxPause
	case s.opts.Quiet:
		return min(pipeline.MinPause<<min(failures, 10), maxQuietBackoff)
	case failures == 0:
		return 0
	}
	return min(pipeline.Backoff(failures), maxBackoff)
}

// begin opens the connection with the channels that come first, and leaves the rest to sync.
func (s *Subscription) begin(conn *redis.PubSub, limit time.Duration, last func()) error {
	m := &s.base.Mu
	m.LockFirst()
	joined, _ := s.user.Channels()
	m.Unlock()
	ctx, cancel := context.WithTimeout(s.base.Quit, limit)
	defer cancel()
	c := changes{join: joined}
	var err error
	if s.opts.Quiet { // the first command connects; a cluster client chooses the node by the channel
		err, c.join = conn.Subscribe(ctx, joined[0]), joined[1:]
	} else {
		err = conn.Ping(ctx)
	}
	if err != nil {
		return err
	}
	last()
	if err := c.sendFirst(NoRedial, conn, s.opts.Sharded); err != nil {
		return err
	}

	m.LockFirst()
	defer m.Unlock()
	if s.base.Closed() {
		return errClosed
	}
	s.phase, s.checked = open, false
	clear(s.changed)
	here := make(map[string]bool)
	for _, channel := range joined {
		here[channel] = true
	}
	first, others := s.user.Channels()
	for _, channel := range first {
		if !here[channel] {
			s.Change(channel, true)
		}
		delete(here, channel)
	}
	for channel := range here { // not wanted any more
		s.Change(channel, false)
	}
	for _, channel := range others {
		s.Change(channel, true)
	}
	return nil
}
