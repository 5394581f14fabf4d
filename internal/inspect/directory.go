package inspect

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/protocol"
)

// An owner value shows which manager holds a lock, and a directory in Redis holds that manager's human-readable identity.
// An entry never changes, so it can be cached. Failures are harmless: a manager whose Redis user may not write the
// directory just has no name.

const (
	// entryTTL is how long the directory keeps the entry of a manager that is gone, and refreshInterval is how often a
	// live manager refreshes its entry.
	entryTTL        = 6 * time.Hour
	refreshInterval = time.Hour

	// firstEntryTTL replaces entryTTL for a new manager, so that a command that takes a lock and exits leaves nothing
	// behind for hours.
	firstEntryTTL = 10 * time.Minute

	// restoreInterval is how often a manager in use writes its entry again, as it cannot know that Redis still has it.
	restoreInterval = time.Minute

	// registerRetryDelay is the delay before a failed write of the manager's entry is retried.
	registerRetryDelay = 10 * time.Second

	// negativeCacheTTL is how long the absence of a manager from the directory is cached.
	negativeCacheTTL = 10 * time.Second

	// lookupRetryDelay is the delay before a missing entry is looked up a second time: a new manager's write may still be
	// in flight.
	lookupRetryDelay = 25 * time.Millisecond

	// lookupTimeout bounds the wait for a directory entry in a cluster or a quorum.
	lookupTimeout = time.Second

	// maxCached bounds how many managers' identities are cached.
	maxCached = 10_000
)

// A directory holds this manager's identity, and a cache of other managers' identities. It is guarded by the mutex.
type directory struct {
	self      protocol.Identity
	refreshAt time.Time // when to write this manager's entry next; zero: never written
	expires   time.Time // when this manager's entry expires
	writtenAt time.Time // when this manager's entry was last sent
	cache     map[string]entry
	lookups   map[string][]func() // callbacks that wait for an entry, by manager id
}

type entry struct {
	identity protocol.Identity // empty if the directory has no such entry
	retryAt  time.Time         // when to look up an empty identity again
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
	dir := &ins.directory
	if now.Before(dir.refreshAt) && !now.Add(ttl).After(dir.expires) {
		ins.Restore(restoreInterval, now)
		return
	}
	lifetime, refreshIn := entryTTL, refreshInterval
	if dir.expires.IsZero() {
		lifetime, refreshIn = firstEntryTTL, firstEntryTTL/2
	}
	lifetime = max(lifetime, ttl+firstEntryTTL) // keeps a dead holder's name for as long as its key is taken
	dir.refreshAt, dir.expires = now.Add(refreshIn), now.Add(lifetime)
	ins.writeEntry(now)
}

// Restore writes the manager's entry again if its last write is older than maxAge: Redis may have lost the entry in a restart,
// a flush or a failover. The entry's expiry stays as it is.
func (ins *Inspector) Restore(maxAge time.Duration, now time.Time) {
	if dir := &ins.directory; now.Sub(dir.writtenAt) > maxAge && dir.expires.Sub(now) >= time.Millisecond {
		ins.writeEntry(now)
	}
}

func (ins *Inspector) writeEntry(now time.Time) {
	dir := &ins.directory
	dir.writtenAt = now
	for _, s := range ins.senders {
		s.Send(&calls.Call{
			Args: []any{"set", protocol.ManagerOf(ins.base.ID), ins.Identity().Encode(), "px", dir.expires.Sub(now).Milliseconds()},
			Done: func(_ any, err error) {
				if err != nil && !protocol.IsErrorReply(err) {
					dir.refreshAt = now.Add(registerRetryDelay)
				}
			},
		})
	}
}

// FillIdentity fills in p with the identity of the given manager, as far as it is known.
func (ins *Inspector) FillIdentity(p *Party, manager string) {
	identity := ins.directory.cache[manager].identity
	if manager == ins.base.ID {
		identity = ins.Identity()
	}
	p.Owner, p.Host, p.PID = identity.Owner, identity.Host, identity.PID
}

// IsCached reports whether a manager's identity, or its absence from the directory, is known without a lookup.
func (ins *Inspector) IsCached(manager string, now time.Time) bool {
	a := ins.directory.cache[manager]
	return manager == ins.base.ID || a.identity.Owner != "" || now.Before(a.retryAt)
}

// Resolve looks up the unknown managers in the directory, and then calls f, possibly before Resolve returns.
func (ins *Inspector) Resolve(managers map[string]bool, f func()) {
	pending, now := 1, time.Now()
	done := func() {
		pending--
		if pending == 0 {
			f()
		}
	}
	for id := range managers {
		if !ins.IsCached(id, now) {
			pending++
			ins.resolveOne(id, done)
		}
	}
	done()
}

// resolveOne looks a manager up in the directory, and then calls done. Concurrent lookups of one manager share a request.
func (ins *Inspector) resolveOne(id string, done func()) {
	lookups := ins.directory.lookups
	lookups[id] = append(lookups[id], done)
	if len(lookups[id]) > 1 {
		return
	}
	var timeout *time.Timer
	finish := func() {
		if timeout != nil {
			timeout.Stop()
		}
		all := lookups[id]
		delete(lookups, id)
		for _, done := range all {
			done()
		}
	}
	if len(ins.senders) > 1 || ins.senders[0].IsCluster() { // an unrelated server that hangs must not delay the caller
		timeout = ins.base.Mu.After(lookupTimeout, func() {
			if !ins.IsCached(id, time.Now()) {
				ins.store(id, entry{retryAt: time.Now().Add(negativeCacheTTL)})
			}
			finish()
		})
	}
	ins.lookUp(id, lookupRetryDelay, finish)
}

// lookUp reads a manager's directory entry. If the entry is missing, it retries once after a delay.
func (ins *Inspector) lookUp(id string, retryDelay time.Duration, done func()) {
	pending, found := len(ins.senders), false
	for _, s := range ins.senders {
		s.Send(&calls.Call{Args: []any{"get", protocol.ManagerOf(id)}, Waiter: calls.Caller, Timeout: calls.QueryTimeout, Done: func(reply any, _ error) {
			pending--
			if found {
				return
			}
			text, _ := reply.(string)
			identity, err := protocol.DecodeIdentity(text)
			switch {
			case err == nil:
				found = true
				ins.store(id, entry{identity: identity})
				done()
			case pending > 0:
			case retryDelay > 0 && !ins.base.Closed():
				ins.base.Mu.After(retryDelay, func() { ins.lookUp(id, 0, done) })
			default:
				ins.store(id, entry{retryAt: time.Now().Add(negativeCacheTTL)})
				done()
			}
		}})
	}
}

func (ins *Inspector) store(id string, a entry) {
	dir := &ins.directory
	if dir.cache == nil || len(dir.cache) >= maxCached {
		dir.cache = make(map[string]entry)
	}
	dir.cache[id] = a
}
