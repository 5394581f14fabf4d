package inspect

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// An owner value shows which manager holds a lock, and a directory in Redis holds that manager's human-readable
// identity. An entry never changes, so it can be cached. Failures are harmless: a manager whose Redis user may not
// write the directory just has no name.

const (
	// entryTTL is how long the directory keeps the entry of a manager that is gone, and refreshEvery is how often a live
	// manager refreshes its entry.
	entryTTL     = 6 * time.Hour
	refreshEvery = time.Hour

	// firstEntryTTL replaces entryTTL for a new manager, so that a command that takes a lock and exits leaves nothing
	// behind for hours.
	firstEntryTTL = 10 * time.Minute

	// retryAfter is the delay before a failed write of the entry is retried.
	retryAfter = 10 * time.Second

	// absentFor is how long the absence of a manager from the directory is cached.
	absentFor = 10 * time.Second

	// lookUpAgain is the delay before a missing entry is looked up a second time: a new manager's entry may still be on
	// its way.
	lookUpAgain = 25 * time.Millisecond

	// maxLookUp is how long a name is waited for, where there are several servers.
	maxLookUp = time.Second

	// maxKnown bounds how many managers are remembered.
	maxKnown = 10_000
)

// A directory is what a manager knows about other managers. It is guarded by the mutex.
type directory struct {
	self      protocol.Identity
	refreshAt time.Time // when to write this manager's entry next; zero: never written
	expires   time.Time // when that entry expires
	known     map[string]entry
	asked     map[string][]func() // callbacks that wait for an entry, by manager id
}

type entry struct {
	who   protocol.Identity // empty: the directory does not have it
	until time.Time         // when to ask again, if it is empty
}

var hostName = sync.OnceValue(func() string {
	name, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return name
})

// Identity returns the manager's identity.
func (ins *Inspector) Identity() protocol.Identity {
	self := &ins.directory.self
	if self.Owner == "" {
		*self = protocol.Identity{Owner: ins.owner, Host: hostName(), PID: os.Getpid()}
		if self.Owner == "" {
			self.Owner = fmt.Sprintf("%s/%d/%s", self.Host, self.PID, filepath.Base(os.Args[0]))
		}
	}
	return *self
}

// Register publishes the manager's identity, for at least as long as a lock with the given TTL lasts.
func (ins *Inspector) Register(ttl time.Duration, now time.Time) {
	who := &ins.directory
	if now.Before(who.refreshAt) && !now.Add(ttl).After(who.expires) {
		return
	}
	lasts, again := entryTTL, refreshEvery
	if who.expires.IsZero() {
		lasts, again = firstEntryTTL, firstEntryTTL/2
	}
	lasts = max(lasts, ttl+firstEntryTTL) // a holder that has died is named as long as its key is taken
	who.refreshAt, who.expires = now.Add(again), now.Add(lasts)
	for _, r := range ins.Runners() {
		r.Send(&Call{
			Args: []any{"set", protocol.ManagerOf(ins.base.ID), ins.Identity().Encode(), "px", lasts.Milliseconds()},
			Done: func(_ any, err error) {
				if err != nil && !protocol.IsErrorReply(err) {
					who.refreshAt = now.Add(retryAfter)
				}
			},
		})
	}
}

// FillIdentity fills in p with the identity of the given manager, as far as it is known.
func (ins *Inspector) FillIdentity(p *Party, manager string) {
	who := ins.directory.known[manager].who
	if manager == ins.base.ID {
		who = ins.Identity()
	}
	p.Owner, p.Host, p.PID = who.Owner, who.Host, who.PID
}

// IsCached reports whether there is currently no need to look a manager up.
func (ins *Inspector) IsCached(manager string, now time.Time) bool {
	a, ok := ins.directory.known[manager]
	return manager == ins.base.ID || ok && (a.who.Owner != "" || now.Before(a.until))
}

// Resolve looks up the unknown managers in the directory, and then calls f, possibly before Resolve returns.
func (ins *Inspector) Resolve(managers map[string]bool, f func()) {
	open, now := 1, time.Now()
	done := func() {
		if open--; open == 0 {
			f()
		}
	}
	for id := range managers {
		if !ins.IsCached(id, now) {
			open++
			ins.resolveOne(id, done)
		}
	}
	done()
}

// resolveOne looks a manager up in the directory, and then calls done. Concurrent inquiries, such as one for each of the
// manager's keys, share the answer.
func (ins *Inspector) resolveOne(id string, done func()) {
	asked := ins.directory.asked
	if asked == nil {
		asked = make(map[string][]func())
		ins.directory.asked = asked
	}
	asked[id] = append(asked[id], done)
	if len(asked[id]) > 1 {
		return
	}
	var overdue *time.Timer
	tell := func() {
		if overdue != nil {
			overdue.Stop()
		}
		all := asked[id]
		delete(asked, id)
		for _, done := range all {
			done()
		}
	}
	if len(ins.runners) > 1 || ins.runners[0].cluster != nil { // the entry may be on a server that the caller does not need
		overdue = ins.base.Mu.After(maxLookUp, func() {
			if !ins.IsCached(id, time.Now()) {
				ins.remember(id, entry{until: time.Now().Add(absentFor)})
			}
			tell()
		})
	}
	ins.lookUp(id, lookUpAgain, tell)
}

// lookUp reads a manager's directory entry. If the entry is missing, it retries once after a delay.
func (ins *Inspector) lookUp(id string, again time.Duration, done func()) {
	runners := ins.Runners()
	open, found := len(runners), false
	for _, r := range runners {
		r.Send(&Call{Args: []any{"get", protocol.ManagerOf(id)}, Done: func(reply any, _ error) {
			open--
			if found {
				return
			}
			text, _ := reply.(string)
			who, err := protocol.DecodeIdentity(text)
			switch {
			case err == nil:
				found = true
				ins.remember(id, entry{who: who})
				done()
			case open > 0:
			case again > 0 && !ins.isClosed():
				ins.base.Mu.After(again, func() {
					ins.lookUp(id, 0, done)
				})
			default:
				ins.remember(id, entry{until: time.Now().Add(absentFor)})
				done()
			}
		}})
	}
}

func (ins *Inspector) remember(id string, a entry) {
	who := &ins.directory
	if who.known == nil || len(who.known) >= maxKnown {
		who.known = make(map[string]entry)
	}
	who.known[id] = a
}
