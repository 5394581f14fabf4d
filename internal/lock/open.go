package lock

import (
	"time"

	"github.com/redislock/redislock/internal/errs"
)

// Init prepares an empty Table. The Table accepts calls once UseBackend has been called.
func (table *Table) Init(opts []Option) error {
	table.Opts = Options{Deadlock: defaultDeadlockTimeout}
	for _, opt := range opts {
		if opt == nil {
			return errs.Invalid("an option is nil")
		}
		if err := opt(&table.Opts); err != nil {
			return err
		}
	}
	if len(table.Opts.Prefix) > MaxKey {
		return TooLongError("prefix", len(table.Opts.Prefix))
	}
	if table.Opts.Profile {
		heldProfile()
	}
	table.opened, table.classes, table.contentionWatchers = time.Now(), make(map[string]*counters), make(map[string][]*Lock)
	table.reentries = make(map[*Lock]bool)
	table.heldLeases.heap.init(deadlineHeap, &table.Mu, table.opened, table.signalLosses)
	table.answerTimeouts.heap.init(deadlineHeap, &table.Mu, table.opened, table.failTimedOut)
	table.renewals.init(renewalHeap, &table.Mu, table.opened, table.sendRenewals)
	table.idle.timer.Init(&table.Mu, table.restIfIdle)
	table.Mu.AddCheck(table.checkInvariants)
	return table.Base.Init(table.Opts.Log)
}

// UseErrors sets the function that builds the errors of calls. It is called before Init.
func (table *Table) UseErrors(f ErrorFunc) { table.newError = f }

// UseBackend sets the Table's backend and notifier.
func (table *Table) UseBackend(backend Backend, notifier Notifier, traits Traits) {
	table.backend, table.notifier, table.traits = backend, notifier, traits
}
