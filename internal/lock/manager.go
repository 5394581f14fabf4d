package lock

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/monitor"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/pubsub"
)

// A Manager has locks in one Redis, or in a quorum of them.
type Manager struct {
	client redis.UniversalClient
	opts   Options
	log    *slog.Logger
	id     string    // names this manager in queues and channels; no ":" in it
	opened time.Time // see since
	idArg  any       // the same as an argument of commands

	lastOptions atomic.Pointer[LockOptions] // see Parse

	listening sync.WaitGroup  // goroutines that Close waits for
	quit      context.Context // ends when those are to end
	endQuit   func()
	closeDone chan struct{} // closed when Close is done

	serving    context.Context // ends when Shutdown or Close is called
	endServing func()

	mu       monitor.Monitor // guards what follows, and the locks' and lines' fields
	sending  pipeline.Group
	endCtx   func() // ends what waits for a connection
	stopping bool   // nobody gets a lock any more: Shutdown or Close was called
	closing  bool   // Close has begun
	closed   bool   // it has turned all who waited away
	drained  bool   // Close has sent what was left: who has more to send does it himself
	closeErr error
	ended    error // the client was closed: what it says
	seq      uint64
	ttlArg   any    // the last that a lock has asked for
	vigil    *vigil // the last that was begun, as long as it has locks
	stays    stays
	noted    map[string]bool // what the log has said of events that are off
	topology topology        // which server has which key
	keeper   keeper          // how locks are had and given back
	listener listener        // and what is made of what subscriptions hear
	terms    terms
	shards   []*shard
	slots    map[uint16]*slot
	tickets  map[uint64]*Lock    // by seq: those that may stand in a queue in Redis, until gone
	named    map[[2]string]*Lock // by key and value: those with a value of the caller's, until gone
	renewals renewals
	holds    holds
	bundles  list             // the locks of several keys that are waited for
	relays   map[*cohort]bool // in which somebody waits
	resting  resting

	unlocking unlocking

	desk        inspect.Desk      // finds out who has what, for people
	tallies     map[string]*tally // what has happened, by class
	observation *observation      // nil: nobody is told
	dropped     uint64            // events that nobody was told of
	slow        slowWaits
	notices     notices
	chases      map[string]bool // that have come, in a quorum: see isNews
}

// Open has an empty manager work through client: of one server, of what Sentinel watches over, or of a cluster.
func (m *Manager) Open(client redis.UniversalClient, opts []Option) error {
	m.begins()
	m.client = client
	m.keepInLine()
	if err := m.setUp(opts); err != nil {
		return NewError(CallNew, "", err)
	}
	return nil
}

// IsNone tells a nil manager, and one that was never opened.
func (m *Manager) IsNone() bool { return m == nil || m.closeDone == nil }

// begins gives an empty manager what all have.
func (m *Manager) begins() {
	ctx, endCtx := context.WithCancel(context.Background())
	m.opened, m.endCtx = time.Now(), endCtx
	m.quit, m.endQuit = context.WithCancel(context.Background())
	m.serving, m.endServing = context.WithCancel(context.Background())
	m.closeDone = make(chan struct{})
	m.topology = oneServer{}
	m.log = slog.New(slog.DiscardHandler)
	m.slots = make(map[uint16]*slot)
	m.tickets = make(map[uint64]*Lock)
	m.named = make(map[[2]string]*Lock)
	m.noted = make(map[string]bool)
	m.relays = make(map[*cohort]bool)
	m.tallies = make(map[string]*tally)
	m.opts.Deadlock = defaultDeadlockTimeout
	m.sending = pipeline.Group{Monitor: &m.mu, Context: ctx, Drain: m.drain}
}

func (m *Manager) setUp(opts []Option) error {
	if isNil(m.client) {
		return Invalid("client is nil")
	}
	if isRing(m.client) {
		return Invalid("client is a %T, a Ring: it loses track of its keys as servers come and go; use a cluster or a quorum", m.client)
	}
	if err := m.setOptions(opts); err != nil {
		return err
	}
	if m.opts.Guard > 0 {
		return Invalid("restart guard: only a quorum has a use for it")
	}
	if c, ok := m.client.(cluster); ok {
		m.topology = &clusterTopology{cluster: c, byNode: make(map[*redis.Client]*shard)}
		m.newShard(c, nil)
		if m.opts.Keyspace == KeyspaceRequired {
			return m.requireOfAll(c)
		}
		return nil
	}
	m.newShard(m.client, m.client)
	if m.opts.Keyspace == KeyspaceRequired {
		return m.require(context.Background(), m.client)
	}
	return nil
}

func isNil(client redis.UniversalClient) bool {
	return client == nil || reflect.ValueOf(client).Kind() == reflect.Pointer && reflect.ValueOf(client).IsNil()
}

// isRing tells a redis.Ring, also in a client of another type: which has a method that
// only a Ring has; or, where none but those of a UniversalClient are to be seen, it
// cannot prepare a subscription to no channel, as by that it chooses the server. It
// panics, or from go-redis 9.24 on makes one that only has an error. All others send
// nothing for that.
func isRing(client redis.UniversalClient) (yes bool) {
	switch client.(type) {
	case *redis.Client, cluster:
		return false
	case interface{ SetAddrs(map[string]string) }:
		return true
	}
	defer func() { yes = yes || recover() != nil }()
	subscription := client.Subscribe(pubsub.Once)
	_ = subscription.Close()
	failed := reflect.ValueOf(subscription).Elem().FieldByName("stickyErr") // to ask it would take a connection
	return failed.IsValid() && !failed.IsNil()
}

// since returns a moment as locks note it, in a third of the memory of a time.Time.
func (m *Manager) since(t time.Time) time.Duration { return t.Sub(m.opened) }

// KeyOf returns what a key that callers name is called in Redis.
func (m *Manager) KeyOf(name string) string { return m.opts.Prefix + name }

// setOptions takes in the options, and gives the manager its id.
func (m *Manager) setOptions(opts []Option) error {
	for _, opt := range opts {
		if opt == nil {
			return Invalid("an option is nil")
		}
		if err := opt(&m.opts); err != nil {
			return err
		}
	}
	if err := m.checkReplicas(); err != nil {
		return err
	}
	if m.opts.Profile {
		heldProfile()
	}
	if m.opts.Log != nil {
		m.log = m.opts.Log
	}
	id, err := uuid.NewRandom()
	if err != nil {
		return fmt.Errorf("no random id: %w", err)
	}
	// Redis has a quicker way with strings of up to 44 bytes, and owner values begin with it.
	m.id = base64.RawURLEncoding.EncodeToString(id[:12])
	m.idArg = m.id
	m.desk.Home = inspect.Home{
		Monitor: &m.mu, Context: m.quit, Running: &m.listening, IsClosed: func() bool { return m.closed }, Closed: ErrClosed,
		Clients: func() []redis.UniversalClient { return m.keeper.clients() }, ID: m.id, Owner: m.opts.Owner,
	}
	return nil
}

// Run runs fn while the lock is held, and releases it. face is what callers have of the lock.
func (l *Lock) Run(face any, fn func(ctx context.Context) error) (err error) {
	defer func() {
		if released := l.unlock(context.Background()); released != nil {
			err = l.doneWith(err, released)
		}
	}()
	ctx, cancel := l.Context(l.ctx, face)
	defer cancel()
	return fn(ctx)
}

// doneWith returns the error of Do: what fn returned, and what came of the release,
// each said once.
func (l *Lock) doneWith(err, released error) error {
	reason := fmt.Errorf("release failed: %w", released)
	switch lost := l.Err(); {
	case errors.Is(err, lost):
		return err // it tells of the loss already
	case errors.Is(lost, ErrLost):
		reason = l.reason
	case errors.Is(released, ErrLost):
		reason = causes(ErrLost, errTakenAway) // which only the release has found
	case errors.Is(released, ErrNotHeld):
		return err // fn has released it
	}
	if err != nil {
		reason = fmt.Errorf("%w; the function returned: %w", reason, err)
	}
	return NewError(l.verb, l.key, reason)
}
