package notify

import (
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A Backend is what a Notifier needs to know of the lock.Backend. Its methods are called with the mutex held.
type Backend interface {
	// WantedBy is told that a caller of another manager waits for a key that may be held here.
	WantedBy(w protocol.Wanted)

	// AskWhoWaits calls MarkContended, now or later, if somebody waits for the key of a held lease.
	AskWhoWaits(t *lock.Lease)

	// WaitedFor returns the owner value of the only holder that may be told of a line's waiters. It is empty if the
	// queue in Redis shows whether anybody waits.
	WaitedFor(ln *lock.Line) string

	// WhoHolds calls tell, now or later, with the log attributes of the holder that a lease waits for.
	WhoHolds(t *lock.Lease, now time.Time, tell func(args []any))

	// MayHaveRestarted is told that the connection to a Source has failed, and again when it is back.
	MayHaveRestarted(source int)

	// Broken is told that an owner value of this manager was taken away. t is the lease that held it, or nil.
	Broken(value string, t *lock.Lease)
}

// A Source is a server, or a cluster, that has all keys. The holder of a key has it on a majority of the sources.
type Source struct {
	Client    redis.UniversalClient
	RTT       *pipeline.RoundTrip
	AllEvents bool // one connection hears the events of all keys
}

// A Notifier implements lock.Notifier. It is guarded by the manager's mutex.
type Notifier struct {
	*lock.Table
	Inspector inspect.Inspector

	backend Backend
	sources []Source
	errors  Errors
	slow    slowWaits
	notices notices
	probes  probes
	checks  checks

	described descriptions
}

// briefHold is how long a lock is held, or waited for, before other managers are heard or told.
const briefHold = 20 * time.Millisecond

// New returns the notifier of a table.
func New(table *lock.Table, backend Backend, sources []Source) *Notifier {
	w := &Notifier{Table: table, backend: backend, sources: sources, errors: plainErrors}
	var clients []redis.UniversalClient
	for _, s := range sources {
		clients = append(clients, s.Client)
	}
	w.Inspector.Init(&table.Base, w.Opts.Owner, clients)
	w.notices.muted = w.Opts.Poll > 0 && w.Opts.Keyspace == lock.KeyspaceOff
	return w
}

// Errors makes the errors whose types belong to the public package.
type Errors struct {
	Held     func(info inspect.Info, place int) error // who has a key, and the caller's place in the line; 0: none
	Deadlock func(cycle []Edge) error                 // who waits for whom
}

// plainErrors serve a notifier that stands alone, as in tests.
var plainErrors = Errors{
	Held:     func(info inspect.Info, place int) error { return fmt.Errorf("taken, place %d", place) },
	Deadlock: func(cycle []Edge) error { return fmt.Errorf("a deadlock of %d", len(cycle)) },
}

// UseErrors sets how errors are made. It is called before the manager is used.
func (w *Notifier) UseErrors(e Errors) { w.errors = e }

// Hears reports whether the subscription to a Source works, so that a restart there would be noticed.
func (w *Notifier) Hears(source int) bool {
	return w.notices.listeners != nil && w.notices.listeners[source].ready
}

// Stop ends the timers that would keep a closed manager in memory.
func (w *Notifier) Stop() {
	w.slow.stop()
	for _, timer := range []*time.Timer{w.notices.starting, w.notices.trial, w.notices.announcer, w.notices.watching, w.probes.timer, w.checks.timer, w.described.timer} {
		if timer != nil {
			timer.Stop()
		}
	}
}

// Mute keeps the notifier from sending or subscribing. It is for tests.
func (w *Notifier) Mute() {
	w.Inspector.Mute()
	w.notices.muted, w.notices.announceAt = true, time.Now()
}
