package redislock

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/manager"
)

// A LockManager acquires locks in one Redis. A process needs one of them for
// each Redis; its methods may be called from any goroutine.
//
// It has two goroutines that send, more only while a connection is stuck, and
// one that listens to Redis from the first time a caller has to wait; in a
// cluster, for each master. Close ends them all.
type LockManager struct{ manager manager.Manager }

// NewLockManager returns a manager that works through client, which it neither
// closes nor configures: of a single Redis, 6.2 or newer, or a server compatible
// with that; of one that Sentinel watches over (redis.NewFailoverClient); or of a
// Redis Cluster, 7.0 or newer (redis.NewClusterClient). All who share locks have
// to come by the same of these ways. A redis.Ring is refused.
//
// Nothing is sent, except with KeyspaceRequired: then it takes up to 5 s to fail where
// Redis does not answer, and else returns at once.
func NewLockManager(client redis.UniversalClient, opts ...Option) (*LockManager, error) {
	m := new(LockManager)
	return m.opened(m.manager.Open(client, opts))
}

// NewQuorumManager returns a manager whose locks are each held on a majority of
// independent Redis masters: Redlock, as the distlock page has it
// (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/). The
// locks outlive the loss of any minority of the nodes, and cost a round trip to
// all of them at once. clients are those of at least 3 servers, an odd number,
// none of which replicates another. All who share locks have to name the same
// servers.
//
// What is different from a single Redis:
//
//   - Callers of this manager are served in their order. Between managers there
//     is no line: each has its first caller try, at random moments after the key
//     has become free, and after a release it stands back for the others.
//   - ValidUntil is another 2 ms earlier, and a TTL is at least 5 ms.
//   - A node that lost its keys in a restart may help a second holder to a
//     majority while the lease of the first lasts: see WithRestartGuard. The
//     same goes for a server's clock that jumps. Who begins after another has
//     returned has the higher token all the same, if the servers' clocks differ by
//     less than the restart took. Where a lock
//     guards data, have the storage check the token: no lease, on however many
//     servers, stops a holder that was paused beyond it.
//   - A call fails, if it has never heard from a majority of nodes, after four
//     votes, or 2 s where they refuse connections; if nodes were merely too slow, Lock goes on for a second at least. The
//     error is none of the sentinels, and has what each node said. A call that has
//     heard from a majority goes on trying within its context.
//   - Nodes that are missing for a majority have a third of the TTL to answer, at most a
//     second; the others a tenth, at most 250 ms. So a TTL below 100 ms fails where the
//     machines or the network are busy. Give a lease ten round trips or more: the first
//     call has to connect, which takes five.
//
// Nothing is sent, except with KeyspaceRequired: then it waits for all nodes, for up to
// 5 s, and fails unless a majority has the events.
func NewQuorumManager(clients []redis.UniversalClient, opts ...Option) (*LockManager, error) {
	m := new(LockManager)
	return m.opened(m.manager.OpenQuorum(clients, opts))
}

// opened returns the manager, or why it could not be opened.
func (m *LockManager) opened(err error) (*LockManager, error) {
	if err != nil {
		return nil, err
	}
	m.manager.StartObserving(m)
	return m, nil
}

// Lock starts to acquire the key and returns at once; Wait tells the outcome.
// Acquire does both.
// Callers get the lock in the order in which Redis received their requests,
// over all processes. A caller whose turn has not come when ctx ends leaves the
// line. Once acquired, the lock lasts for ttl, whatever becomes of ctx.
//
// The key in Redis is the manager's prefix and key. It may not begin with
// "redislock:". ttl is at least 1 ms; what exceeds whole milliseconds is cut off.
func (m *LockManager) Lock(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) *Lock {
	return m.start(ctx, lock.CallLock, key, ttl, opts)
}

func (m *LockManager) start(ctx context.Context, call, key string, ttl time.Duration, opts []LockOption) *Lock {
	l := new(Lock)
	m.manager.Start(ctx, &l.lock, call, key, ttl, opts)
	return l
}

// acquired returns the lock once it is held, or nil and why not.
func (l *Lock) acquired() (*Lock, error) {
	if r := l.lock.Wait(); r.Err != nil {
		return nil, r.Err
	}
	return l, nil
}

// Acquire is Lock and Wait in one: it returns the lock once it is held, or nil and the
// reason why not. It waits for its turn: until ctx ends, or for WithWaitTimeout.
// Arguments are those of Lock.
func (m *LockManager) Acquire(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return m.start(ctx, lock.CallAcquire, key, ttl, opts).acquired()
}

// TryLock acquires the key if it is free and nobody waits for it, and fails with
// ErrNotAcquired otherwise, and a *HeldError that says who has it. It never waits for a
// holder, only for Redis's answer. Arguments are those of Lock.
func (m *LockManager) TryLock(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return m.start(ctx, lock.CallTryLock, key, ttl, opts).acquired()
}

// A Doer runs functions while holding a lock. A LockManager is one. Code that needs no more
// than this can ask for a Doer, and be given one by its tests that has no Redis: such a fake
// calls fn, or does not. FromContext returns nil to that fn, which is a Lock that was never
// acquired, and harmless.
//
// Nothing will be added to it, so a type that implements it goes on to do so.
type Doer interface {
	Do(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error
	TryDo(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) (ran bool, err error)
}

var _ Doer = (*LockManager)(nil)

// Do runs fn while holding the lock: it acquires the key as Lock does, runs fn,
// and releases the lock. The context that fn gets is that of Lock.Context: it is
// cancelled, with Err as the cause, as soon as the lock is lost; fn should stop then.
// FromContext gives fn the lock, and so the fencing token. Without WithAutoRenew
// that is at the latest one ttl after the acquisition.
//
// It returns the reason why the lock was not acquired, or else what fn returned;
// together with ErrLost if the lock was lost meanwhile, or with what the network said
// if it could not be released. Both can be found with errors.Is. It takes as long as
// Acquire, fn and Unlock do.
//
// A call of the same manager for the same key with the context that fn gets would wait for
// fn itself: it fails with ErrReentrant at once, as long as the lock is held.
func (m *LockManager) Do(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	return m.do(ctx, lock.CallDo, key, ttl, fn, opts)
}

func (m *LockManager) do(ctx context.Context, call, key string, ttl time.Duration, fn func(ctx context.Context) error, opts []LockOption) error {
	if fn == nil {
		return m.failure(call, key, invalid("function is nil"))
	}
	l, err := m.start(ctx, call, key, ttl, opts).acquired()
	if err != nil {
		return err
	}
	return l.lock.Run(l, fn)
}

// TryDo is Do for a key that is free and that nobody waits for: ran tells whether fn
// was run, and err is that of Do. If the key is taken, it returns false and nil. It never
// waits for a holder, only for Redis's answer, and for fn.
func (m *LockManager) TryDo(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) (ran bool, err error) {
	if fn == nil {
		return false, m.failure(lock.CallTryDo, key, invalid("function is nil"))
	}
	l := m.start(ctx, lock.CallTryDo, key, ttl, opts)
	if _, err := l.acquired(); err != nil {
		if l.lock.IsRefused() {
			return false, nil
		}
		return false, err
	}
	return true, l.lock.Run(l, fn)
}

// failure returns the error of a call for a key that came to nothing.
func (m *LockManager) failure(call, key string, reason error) error {
	return &Error{call, m.manager.KeyOf(key), reason}
}

// Shutdown ends the manager without taking a lock away from anybody: who waits gets
// ErrClosed at once, as do new calls; who holds a lock goes on, with its renewals,
// until he releases it or loses it, or until ctx ends. Then it calls Close. Leaders (see
// Lead) have their contexts ended at once, and hold on until they have returned. Services
// want it when they are told to end, once they take in no more work:
//
//	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
//	defer cancel()
//	err := manager.Shutdown(ctx)
//
// It returns nil if all locks were released or lost in time and Close returned nil. If
// ctx ends first, it returns why, together with how many locks are still held: they
// are no longer renewed, can still be unlocked, and end with their leases. It takes as
// long as the locks are held, but no longer than until ctx ends, and as long as Close
// does. A function that Do runs, or whoever else holds a lock, must not wait for it.
func (m *LockManager) Shutdown(ctx context.Context) error { return m.manager.Shutdown(ctx) }

// Close ends the manager at once: it fails all who wait with ErrClosed, stops renewals,
// also of locks that are in use, and returns when every goroutine of the manager has
// ended. Locks that are held stay held until
// their lease ends, with Done to tell, and can still be unlocked. It returns an
// error if Redis could not be told that the waiters have left; it then finds out
// by itself when it is their turn.
//
// Close takes no more than 2 s. Where Redis has not answered by then it returns an
// error that says so (context.DeadlineExceeded). What still waits for an answer is
// left to end by itself, with the client's time-outs, after 5 to 30 s of a redis.Client;
// what Redis does late until then is undone, but not once the process has ended: a
// key that was just being acquired may then be taken for one TTL. An observer that blocks is
// left behind as well, after 1 s, with an error that says so.
//
// A service that ends while locks are in use wants Shutdown, which waits for them.
func (m *LockManager) Close() error { return m.manager.Close() }

// Format prints whose manager it is, whatever the verb: it knows owner values.
func (m *LockManager) Format(f fmt.State, _ rune) {
	if m == nil || m.manager.IsNone() {
		fmt.Fprint(f, "redislock.LockManager(none)")
		return
	}
	fmt.Fprintf(f, "redislock.LockManager(%q)", m.manager.Owner())
}

// LogValue has slog write whose manager it is.
func (m *LockManager) LogValue() slog.Value { return slog.StringValue(fmt.Sprint(m)) }
