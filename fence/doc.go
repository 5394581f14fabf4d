// Package fence is the other half of fencing tokens: it checks them in the storage that a lock's holder writes to.
//
// A distributed lock is a lease. The garbage collector, a page fault, or the migration of a virtual machine may pause
// the holder beyond its lease. It may then write when it wakes, although the lock has a new holder. Checking the lock
// before the write does not help, because the pause may come between the two. No lock service can prevent this, but the
// storage can. Every exclusive lock has a fencing token, [redislock.Lock.Token], that is higher than that of every
// earlier holder. The storage remembers the highest token it has seen and refuses lower ones:
//
//	err := manager.Do(ctx, "order:42", 10*time.Second, func(ctx context.Context) error {
//		return fence.Transact(ctx, db, fence.PostgreSQL, nil, func(ctx context.Context, tx *sql.Tx) error {
//			… // read, decide, write
//		})
//	}, redislock.WithTrustedResult())
//
// [Schema] returns the statement that creates the table of tokens. In every kind of storage, the check and the write
// form one atomic step, because anything could happen between two steps:
//
//   - [Transact] runs a transaction in PostgreSQL, MySQL, MariaDB or SQLite, and [Check] is part of one that you begin
//     yourself. The module adapters/pgx has both for pgx.
//   - [Eval] runs a script that writes to Redis.
//   - [Guard] runs a function that changes state in a process's memory.
//   - [Handler] serves HTTP requests that carry the token in a header, and [Transport] adds that header.
//
// # What it takes
//
// Every writer must check its token. A holder must also check when it only reads data to base a decision on. Otherwise
// an earlier holder may still write between the read and the decision.
//
// Name the resource after the lock's key, [redislock.Lock.Key]. Tokens of different locks are not comparable, and
// those of a semaphore cannot fence. [LockOf] finds the right lock in a context.
//
// One lock counts as one writer. Goroutines that write with the same token must order their writes themselves.
//
// # What it does not promise
//
// A stale holder is refused only once its successor has checked its own token. Earlier writes by the stale holder count
// as made before the successor arrived, and the successor sees them.
//
// Tokens are only as good as their source. Tokens from redislock increase across restarts and failovers of Redis, but
// may fail to if the server's clock goes back by more than the outage lasts. Two masters at once may issue the same
// token, and the later grant wins even if it is the old master's, so fencing alone is not enough against them.
//
// External effects cannot be fenced, such as an e-mail, or a payment through a service that does not know the token.
//
// # Where the idea is from
//
// Chubby's locks have such numbers, called sequencers, which servers check (Burrows, The Chubby lock service for
// loosely-coupled distributed systems, 2006). Martin Kleppmann argues that a lock with a lease is not safe without them
// in How to do distributed locking, 2016: https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html
//
// See https://github.com/redislock/redislock/blob/main/docs/fencing.md for what each kind of storage needs, how long
// calls wait, and how to clean up old tokens.
package fence
