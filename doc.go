// Package redislock provides fair distributed locks on Redis.
//
// A [LockManager] acquires locks by key. Callers that find a key taken wait in one queue, shared by all processes that
// use the same Redis, and get the lock in the order in which they joined:
//
//	manager, err := redislock.NewLockManager(client) // a go-redis client
//	…
//	defer manager.Close()
//	err = manager.Do(ctx, "order:42", 10*time.Second, func(ctx context.Context) error {
//		return ship(ctx) // ctx ends if the lock is lost
//	}, redislock.WithAutoRenew(time.Minute), redislock.WithWaitTimeout(time.Second))
//	switch {
//	case err == nil: // done
//	case errors.Is(err, redislock.ErrUnavailable): // Redis is the trouble, and the function has not begun: 503
//	case errors.Is(err, redislock.ErrNotAcquired): // others have the key: 409
//	default: // the function has failed, the lock was lost, the manager is closed, or the call is wrong: 500
//	}
//
// The switch reads the error of every call that acquires, but [LockManager.TryDo] reports a taken key by false and a nil
// error. Keep the order of the cases, as an error can match both [ErrUnavailable] and [ErrNotAcquired]. After [ErrLost],
// check whether the work was done before you repeat it.
//
// The [worker] example is a whole program. If requests for a key can arrive faster than they finish, see [crowded keys].
// If you take one lock inside another, see [WithDeadlockTimeout].
//
// To hold a lock yourself, call [LockManager.Lock], which returns at once, defer [Lock.Unlock], and wait for your turn
// with [Lock.Wait]. Run your work under [Lock.Context], or the work goes on after the lock is lost. A release makes
// the next live waiter the holder in the same step.
//
// # Other kinds of locks
//
//   - [LockManager.RDo] and [LockManager.RLock] share a key among readers.
//   - A [Semaphore] admits a limited number of holders.
//   - [LockManager.DoAll] and [LockManager.LockAll] take several keys together, without deadlocks.
//   - [LockManager.Lead] runs a function in one of many processes, and fails over.
//   - [Once] loads a missing value in one process while the others wait.
//
// # Leases
//
// A lock lasts for its TTL and then expires, so that a crashed holder does not block others forever. [WithAutoRenew]
// renews this lease for as long as the process lives, up to a limit; [Lock.Extend] extends it manually. [Lock.Done] and
// [Lock.Err] report when and why a lock was lost. They do so no later than the end of the lease on the process's own
// monotonic clock ([Lock.ValidUntil]), whether or not Redis can be reached. In a paused or too busy process, Done can be
// late. The manual says [when a holder learns] of each kind of loss.
//
// # Stopping
//
// Call [LockManager.Shutdown] or [LockManager.Close] [before the process exits], or a key can stay taken for its TTL.
// Shutdown waits until all locks are released. It turns away waiters and new calls, but for a while it serves those that
// are made with the context of a held lock. Close stops the manager at once, including the renewal of locks that are in use.
//
// # Guarantees
//
// At most one caller at a time holds a key within its lease. This is true across all programs that set the key with SET
// NX PX and check its value before deleting it. Waiters get the lock first come, first served; a process that has died
// is skipped. The first waiter is served within a second of the end of the holder's lease, even if every message from
// Redis is lost. A waiter whose process is frozen, or whose machine has vanished, delays those behind it: see
// the [limits]. Calls that fail or are cancelled leave nothing in Redis, provided that [Lock.Unlock] follows a failed
// [Lock.Wait].
//
// # Caveats
//
// Commit your transaction before you release, and read your data from the master, past any cache. The next holder starts
// at once, and may repeat the work if it cannot see the last holder's writes yet.
//
// A process that is paused between checking its lock and writing may write after its lease has ended. Make the storage
// remember the highest [Lock.Token] it has seen and refuse lower ones, as [github.com/redislock/redislock/fence.Transact]
// does. These fencing tokens increase with every holder of a key, even across restarts and failovers of Redis. But while
// a replaced master still takes writes beside the new one, [tokens can fail], so fencing alone is not enough.
//
// Redis replicates asynchronously, so a failover may lose a lock that is held. A restart, FLUSHALL and eviction also lose
// locks, and a master that was replaced may still grant them. The [checklist] has the settings and options, such as
// [WithRestartGuard], that keep a lock to one holder through one fault at a time, and links to their exceptions.
//
// When a lease ends without a release, one newcomer may slip in ahead of the queue.
//
// The manual lists all [guarantees] and [limits], and compares the [topologies]: Redis Cluster, Sentinel, and a quorum
// of several masters ([NewQuorumManager]).
//
// [before the process exits]: https://github.com/redislock/redislock/blob/main/docs/calls.md#before-a-process-exits
// [checklist]: https://github.com/redislock/redislock/blob/main/docs/redis.md#checklist-for-production
// [crowded keys]: https://github.com/redislock/redislock/blob/main/docs/calls.md#crowded-keys
// [guarantees]: https://github.com/redislock/redislock/blob/main/docs/guarantees.md
// [limits]: https://github.com/redislock/redislock/blob/main/docs/limits.md
// [tokens can fail]: https://github.com/redislock/redislock/blob/main/docs/limits.md#when-tokens-can-fail
// [topologies]: https://github.com/redislock/redislock/blob/main/docs/redis.md#choosing-a-topology
// [when a holder learns]: https://github.com/redislock/redislock/blob/main/docs/limits.md#when-a-holder-learns-of-a-loss
// [worker]: https://github.com/redislock/redislock/tree/main/examples/worker
package redislock
