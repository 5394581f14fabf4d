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
func (book *Book) Init(opts []Option) error {
	book.Opts.Deadlock = defaultDeadlockTimeout
	for _, opt := range opts {
		if opt == nil {
			return fault.Invalid("an option is nil")
		}
		if err := opt(&book.Opts); err != nil {
			return err
		}
	}
	if book.Opts.Profile {
		heldProfile()
	}
	book.opened, book.tallies, book.wanted = time.Now(), make(map[string]*tally), make(map[string][]*Lock)
	return book.Home.Init(book.Opts.Log)
}

// Terms are the constants of a Keeper.
type Terms struct {
	Drift    time.Duration // what a lease loses beside 1 %
	Reserved string        // keys that begin with this are the keeper's own
}

// Employ sets who acts for the Book.
func (book *Book) Employ(keeper Keeper, witness Witness, terms Terms) {
	book.keeper, book.witness, book.terms = keeper, witness, terms
}

// IsNone tells a nil manager, and one that was never opened.
func (book *Book) IsNone() bool { return book == nil || book.CloseDone == nil }

// since returns a moment as locks note it, in a third of the memory of a time.Time.
func (book *Book) since(t time.Time) time.Duration { return t.Sub(book.opened) }

// KeyOf returns what a key that callers name is called in Redis.
func (book *Book) KeyOf(name string) string { return book.Opts.Prefix + name }

// Drift is what a lease of this manager loses.
func (book *Book) Drift(lease time.Duration) time.Duration {
	return clock.Drift(lease) + book.terms.Drift
}
