package pubsub

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/monitor"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A User is what the channels are about.
type User interface {
	// These are called with the monitor held.

	// IsClosed reports whether nothing is to be sent any more.
	IsClosed() bool

	// HasEnded reports whether the client was closed, so that no other connection is to be had.
	HasEnded() bool

	// IsUnused reports whether there is nothing to listen for.
	IsUnused() bool

	// LeaveUnneeded gives up channels that nobody needs at present: the server cannot be reached.
	LeaveUnneeded()

	// Channels returns what is to be subscribed to: first what the connection begins with.
	Channels() (first, others []string)

	// Interrupted is told that nothing arrives any more, and whether that is news.
	Interrupted(err error, first bool)

	// The others are called without it.

	// Opened is told that messages of a channel arrive from here on. An error ends the connection.
	Opened(channel string) error

	// Left is told that a channel was left: of those that come first only if the server has done so unasked.
	Left(channel string)

	// Heard takes in a message.
	Heard(channel, message string)

	// Silent is told that nothing has arrived for a while.
	Silent()

	// Misplaced takes in that another server has a channel.
	Misplaced(err error)

	// Forbidden takes in that some of the other channels may not be subscribed to.
	Forbidden(over *redis.PubSub, err error)

	// Postponed is told that the server was busy, and may not have carried out what it was asked for.
	Postponed(over *redis.PubSub)

	// Check sees to it that the server tells what the other channels are to tell. It returns false where they are not to be
	// subscribed to for now, and whether they are to be asked for anew.
	Check(over *redis.PubSub) (useful, anew bool)
}

// A Home is where a subscription belongs.
type Home struct {
	Monitor *monitor.Monitor
	Context context.Context // ends with the User
	Running *sync.WaitGroup // of the User's goroutines
	Way     *pipeline.RoundTrip
	Client  redis.UniversalClient // of the server

	First   string // what the names of the channels begin with that a connection begins with
	Needed  bool   // without which it is of no use
	Sharded bool   // they are those of a cluster's slots
}

// A Subscription is guarded by the monitor.
type Subscription struct {
	home Home
	user User

	runs    bool
	heard   atomic.Uint64   // messages; not guarded
	suspect bool            // it is being looked whether messages arrive
	over    *redis.PubSub   // nil: no connection
	open    bool            // changes can be sent over it
	changed map[string]bool // channels to subscribe to or, if false, to leave
	leaving map[string]int  // of those that come first: requests to leave that were not answered yet
	syncing bool            // a goroutine carries out the changes

	// Checked: User.Check was called for this connection, and need not be again.
	Checked bool

	// Apart has each of the other channels asked for by itself, so that one which is forbidden keeps none from the others.
	Apart bool
}

const (
	idleBeforePing = 3 * time.Second
	beginTimeout   = 700 * time.Millisecond // for the first answer: callers wait for it, a second at most

	// PongTimeout is how long the answer to a ping may take, where the way is short.
	PongTimeout = time.Second

	// connectTimeout is how long the first attempt to connect may take, where the way is
	// short, and the next ones twice as long each, up to maxConnect.
	connectTimeout = 250 * time.Millisecond
	maxConnect     = 5 * time.Second

	// maxBackoff bounds the pause before the next attempt.
	maxBackoff = 250 * time.Millisecond

	// maxUnneeded is how many attempts in a row may fail before, with nobody waiting, the
	// next one is left to whoever waits first: each costs the server a connection.
	maxUnneeded = 6
)

// Init makes a subscription ready.
func (s *Subscription) Init(home Home, user User) {
	s.home, s.user, s.changed, s.leaving = home, user, make(map[string]bool), make(map[string]int)
}

// Start begins to listen, unless it does already. The caller holds the monitor.
func (s *Subscription) Start() {
	if !s.runs && !s.user.IsClosed() {
		s.runs = true
		s.home.Running.Add(1)
		go s.run()
	}
}

// Runs reports whether it listens, or is about to.
func (s *Subscription) Runs() bool { return s.runs }

// IsOver reports whether the connection is the one that there is.
func (s *Subscription) IsOver(over *redis.PubSub) bool { return s.over == over }

// Pretend has the subscription take a connection for its own: for tests.
func (s *Subscription) Pretend(over *redis.PubSub) { s.over = over }

// ConnectWithin returns how long connecting may take after it has failed so often. A new
// connection takes five round trips. The caller does not hold the monitor.
func (s *Subscription) ConnectWithin(failures int) time.Duration {
	s.home.Monitor.Lock()
	defer s.home.Monitor.Unlock()
	limit := pipeline.FirstStall
	if way := s.home.Way.Estimate(); way > 0 {
		limit = max(connectTimeout, 10*way)
	}
	return min(limit<<min(failures, 10), maxConnect)
}

// within stretches a time limit for where the way is long.
func (s *Subscription) within(limit time.Duration) time.Duration {
	s.home.Monitor.Lock()
	defer s.home.Monitor.Unlock()
	return s.home.Way.Stretch(limit)
}

// newPubSub returns a PubSub that sends nothing yet, and a function after which it does
// not connect any more.
func (s *Subscription) newPubSub(limit time.Duration) (over *redis.PubSub, last func()) {
	c, ok := s.home.Client.(*redis.Client)
	if !ok {
		return s.home.Client.Subscribe(Once), func() {}
	}
	c = c.WithTimeout(limit) // its own options; greetings are waited for no longer
	return c.Subscribe(Once), func() {
		c.Options().Network = "none" // for dialers that do not heed contexts, as TLS's
	}
}

// Suspect has the subscription looked at now, and not only once it has been silent for
// long: a message that should have come has not. The caller holds the monitor.
func (s *Subscription) Suspect() {
	over := s.over
	if !s.open || s.suspect || s.user.IsClosed() {
		return
	}
	s.suspect = true
	heard := s.heard.Load()
	go func() { _ = over.Ping(Once) }()
	time.AfterFunc(s.home.Way.Stretch(PongTimeout), func() {
		s.home.Monitor.Lock()
		s.suspect = false
		deaf := s.over == over && s.heard.Load() == heard
		s.home.Monitor.Unlock()
		if deaf {
			_ = over.Close() // run notices, and subscribes anew
		}
	})
}

// Renew has everything subscribed to anew over another connection. The caller holds the monitor.
func (s *Subscription) Renew() {
	if over := s.over; over != nil {
		s.home.Monitor.Later(func() { _ = over.Close() }) // which may have to wait for a dial
	}
}

// Close ends the connection, and so the goroutines that use it. One that is being made
// is left to begin, as PubSub.Close would have to wait for it.
func (s *Subscription) Close() {
	s.home.Monitor.Lock()
	over, open := s.over, s.open
	s.home.Monitor.Unlock()
	if open {
		_ = over.Close()
	}
}

// run keeps the subscription up for as long as it is used. It is started by Start.
func (s *Subscription) run() {
	m := s.home.Monitor
	defer s.home.Running.Done()
	for failures, dials := 0, 0; ; failures++ {
		limit := s.ConnectWithin(dials)
		over, last := s.newPubSub(limit)
		m.Lock()
		if failures > maxUnneeded {
			s.user.LeaveUnneeded()
		}
		if s.user.IsClosed() || s.user.HasEnded() || s.user.IsUnused() {
			s.runs = false
			m.Unlock()
			_ = over.Close()
			return
		}
		s.over = over
		m.Unlock()

		began := time.Now()
		err := protocol.InSetUp(s.begin(over, limit, last))
		dials++
		if err == nil {
			dials = 0
			err = s.receive(over)
		}
		if time.Since(began) > time.Second {
			failures = 0
		}
		_ = over.Close()

		m.Lock()
		s.over, s.open, s.Apart = nil, false, false
		clear(s.leaving)
		s.user.Interrupted(err, failures == 0)
		m.Exit()
		if failures > 0 {
			select {
			case <-time.After(min(pipeline.Backoff(failures), maxBackoff)):
			case <-s.home.Context.Done():
			}
		}
	}
}

// begin opens the connection with the channels that come first, and leaves the rest to sync.
func (s *Subscription) begin(over *redis.PubSub, limit time.Duration, last func()) error {
	m := s.home.Monitor
	m.Lock()
	joined, _ := s.user.Channels()
	m.Unlock()
	ctx, cancel := context.WithTimeout(s.home.Context, limit)
	defer cancel()
	if err := over.Ping(ctx); err != nil { // connects
		return err
	}
	last()
	c := changes{join: joined}
	if err := c.sendFirst(Once, over, s.home.Sharded); err != nil {
		return err
	}

	m.Lock()
	defer m.Unlock()
	if s.user.IsClosed() {
		return errClosed
	}
	s.open, s.Checked = true, false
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
