package lock

import (
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/home"
)

// A Book has the locks of one manager.
type Book struct {
	home.Home
	Opts Options

	keeper      Keeper
	witness     Witness
	terms       Terms
	opened      time.Time                   // see since
	lastOptions atomic.Pointer[LockOptions] // see Parse

	// The rest is guarded by the mutex.
	seq       uint64
	vigil     *vigil // the last one that was begun, as long as it has locks
	renewals  renewals
	holds     holds
	bundles   List // the locks of several keys that are waited for
	unlocking unlocking
	wanted    map[string][]*Lock // by key, the locks that are to know when somebody waits

	tallies     map[string]*tally // by class
	observation *observation      // nil if there are no observers
	dropped     uint64            // how many events no observer was told of
}

const (
	defaultDeadlockTimeout = time.Second

	// maxAtOnce is how many locks are dealt with before the mutex is released for others.
	maxAtOnce = 1000
)

// Init prepares an empty Book. It takes calls once Employ was called.
func (m *Book) Init(opts []Option) error {
	m.Opts.Deadlock = defaultDeadlockTimeout
	for _, opt := range opts {
		if opt == nil {
			return fault.Invalid("an option is nil")
		}
		if err := opt(&m.Opts); err != nil {
			return err
		}
	}
	if m.Opts.Profile {
		heldProfile()
	}
	m.opened, m.tallies, m.wanted = time.Now(), make(map[string]*tally), make(map[string][]*Lock)
	return m.Home.Init(m.Opts.Log)
}

// Terms are the constants of a Keeper.
type Terms struct {
	Drift    time.Duration // what a lease loses beside 1 %
	Reserved string        // keys that begin with this are the keeper's own
}

// Employ sets who acts for the Book.
func (m *Book) Employ(keeper Keeper, witness Witness, terms Terms) {
	m.keeper, m.witness, m.terms = keeper, witness, terms
}

// IsNone tells a nil manager, and one that was never opened.
func (m *Book) IsNone() bool { return m == nil || m.CloseDone == nil }

// since returns a moment as locks note it, in a third of the memory of a time.Time.
func (m *Book) since(t time.Time) time.Duration { return t.Sub(m.opened) }

// KeyOf returns what a key that callers name is called in Redis.
func (m *Book) KeyOf(name string) string { return m.Opts.Prefix + name }

// Drift is what a lease of this manager loses.
func (m *Book) Drift(lease time.Duration) time.Duration {
	return clock.Drift(lease) + m.terms.Drift
}
