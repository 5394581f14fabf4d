package redislock

import (
	"log/slog"
	"maps"
	"math"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Option configures a LockManager.
type Option = lock.Option

// WithPrefix puts prefix in front of every key that callers name. It is part of
// the key in Redis, so that lockers in other languages have to use it too.
// Default: none.
func WithPrefix(prefix string) Option {
	return func(o *lock.Options) error {
		if strings.HasPrefix(prefix, protocol.Reserved) {
			return invalid("prefix %q: names that begin with %q belong to the library", prefix, protocol.Reserved)
		}
		o.Prefix = prefix
		return nil
	}
}

// WithLogger sets where the manager logs. Owner values are never logged in
// full. Default: nowhere.
func WithLogger(log *slog.Logger) Option {
	return func(o *lock.Options) error {
		if log == nil {
			return invalid("logger is nil")
		}
		o.Log = log
		return nil
	}
}

// WithOwner sets by what name people find this manager's locks and waiters: in Inspect, and in
// the errors of those who find a key taken. It is no secret, and may be shown to anybody. It
// has 1 to 128 bytes of printable text. Default: host/pid/program, of which errors show
// the program.
//
// The name, the host and the process id are kept in Redis, for 6 hours after the manager is gone.
// They are written behind the first lock, once an hour.
func WithOwner(name string) Option {
	return func(o *lock.Options) error {
		if name == "" || len(name) > maxOwner || !isPrintable(name) {
			return invalid("owner name %.200q: want 1 to %d bytes of printable text", name, maxOwner)
		}
		o.Owner = name
		return nil
	}
}

// WithReplicas makes an acquisition count only once n replicas have it. One that
// they have not confirmed within timeout (1 ms or more, in whole milliseconds, and
// less than the client's ReadTimeout) is given back, and fails with ErrNotAcquired
// and how many there were. Default: replicas are not waited for.
//
// It makes it rarer that a failover forgets a lock that is held, and does not rule
// it out: the replica that is promoted may be another one. Every acquisition takes
// longer by the way to the replicas and back, and a handover by a round trip of
// the new holder's. Source of the idea: the WAIT command of Redis.
func WithReplicas(n int, timeout time.Duration) Option {
	return func(o *lock.Options) error {
		if n < 1 {
			return invalid("replicas: %d: want 1 or more", n)
		}
		if timeout < time.Millisecond {
			return invalid("replicas: timeout is %v: want 1ms or more", timeout)
		}
		o.Replicas, o.ReplicaTimeout = n, timeout.Truncate(time.Millisecond)
		return nil
	}
}

// WithRestartGuard keeps nodes of a quorum from voting until they have been up
// for maxTTL, which is to be the longest TTL that anybody uses on them; locks of
// this manager with a longer one are refused. A node that comes back without its
// keys would else help a second holder to a majority. It asks the servers for
// their uptime, so none votes for the first maxTTL after its own start either.
//
// The same can be had of the servers: with appendonly yes and appendfsync always
// they come back with their keys; or have them started that much later.
// For NewQuorumManager only. Default: no guard.
func WithRestartGuard(maxTTL time.Duration) Option {
	return func(o *lock.Options) error {
		if maxTTL < time.Millisecond || maxTTL > maxGuard {
			return invalid("restart guard is %v: want 1ms to %v", maxTTL, maxGuard)
		}
		o.Guard = maxTTL
		return nil
	}
}

// maxGuard is a time for which nobody would keep a node from voting.
const maxGuard = 100 * 24 * time.Hour

// WithoutLocalHandover has each lock handed over by way of Redis. Without this option callers of one manager who
// stand in the line one straight behind the other pass a lock on in memory, as long as each keeps it for moments:
// that is many times as fast where one process wants a key again and again. The order is the same, and each has a
// fencing token of his own.
//
// What differs there:
//   - Unlock may return before Redis has heard of it. If the key was taken away meanwhile, who has the lock as that is
//     noticed is told, some 5 ms later, and not who had it before.
//   - Value is the same for all who passed the lock on, and so is Party.ID: Break takes the lock away from
//     the one who has it as the call arrives.
//   - Inspect does not have those in its queue who get the lock from another caller of their process within 50 ms.
//
// Only locks of one key are passed on that are held alone, with the same TTL of at least 200 ms and the same
// WithAutoRenew. Others are handed over by way of Redis: those of TryLock, LockAll and Lead, of a session, with WithValue,
// WithMinHold, WithNote, WithSteal or WithReentry, and all of a quorum, or of a manager with WithReplicas or WithMaxQueue.
// Source of the idea: Dice, Marathe and Shavit, Lock Cohorting.
func WithoutLocalHandover() Option {
	return func(o *lock.Options) error {
		o.Direct = true
		return nil
	}
}

// LockOption configures one acquisition.
type LockOption = lock.LockOption

// UntilUnlock is for WithAutoRenew: there is no longest hold.
const UntilUnlock time.Duration = math.MaxInt64

// WithAutoRenew prolongs the lease by its TTL, every third of a TTL, for as
// long as the lock is held but for no longer than maxHold, counted from the
// acquisition: a process that is stuck does not hold for ever. maxHold may not
// be below the TTL; UntilUnlock, as all above 100 years, is no limit. Default: no
// renewal, the lock lasts for one TTL.
func WithAutoRenew(maxHold time.Duration) LockOption {
	return func(o *lock.LockOptions) error {
		if maxHold <= 0 {
			return invalid("auto-renew: max hold is %v: want more than 0", maxHold)
		}
		o.Renew, o.MaxHold = true, maxHold
		return nil
	}
}

// WithLinger has the key stay with the manager for d after its lock was released, if nobody waits for it: the next
// call of the same manager with this option and the same TTL has it at once, without a word to Redis, and so have
// those after it until d is over. Want 1 to 10 ms, and no more than a tenth of the TTL. Default: the
// key is free as soon as Unlock returns. It is for keys that one process uses again and again.
//
// What it costs:
//   - Who comes to wait has the key given up, which takes two round trips more; if that notice is missed, he waits for up to d,
//     however often the key is used meanwhile. The TryLock of others may fail although nobody
//     has the lock. If the process dies in that time, the key stays taken until its lease ends.
//   - If Redis loses the key, a lock may be had here for up to d after that. Who has it then is told; who has unlocked
//     it before has seen Unlock return nil.
//   - Value and the id that Inspect shows are the same for all who had the key in one stay.
//
// Each holder has a fencing token of his own. Where others wait, in a session, of a quorum and with
// WithReplicas the key is released as without the option. RLock, permits, LockAll, Lead, Resume, WithValue,
// WithMinHold, WithNote, WithSteal and WithReentry do not go with it. Source of the idea: the glocks of GFS2, and Chubby.
func WithLinger(d time.Duration) LockOption {
	return func(o *lock.LockOptions) error {
		if d < time.Millisecond || d > lock.MaxLinger {
			return invalid("WithLinger: %v: want 1ms to %v", d, lock.MaxLinger)
		}
		o.Linger = int32(d.Microseconds())
		return nil
	}
}

// WithValue sets the owner value that Redis stores under the key, for the sake
// of other programs that look at it. Whoever knows the value of a lock can release it.
//
// It should be different for every acquisition. Locks of several managers that have the
// same value exclude each other as long as no answer is lost: a lock counts a value that it
// finds under the key as its own only if it may have put it there itself. After an attempt
// whose answer was lost it may have, and may take another's key for its own. Where a message
// of a grant was lost, the key stays until its lease ends. A release that the network
// delays until after the lease is over releases the next lock of that value, and an
// extension prolongs it.
//
// A request with such a value is not sent again over another connection while the first is
// silent, and holds up the others of this manager who want the key, for 5 s at most with the
// client's default time-outs. In one manager two locks on one key may not have the same
// value at a time: one that was given up counts until Redis has answered.
// Default: manager.number.secret, of the manager's id, the lock's number in it, and 96
// random bits.
func WithValue(value string) LockOption {
	return func(o *lock.LockOptions) error {
		if value == "" {
			return invalid("owner value is empty")
		}
		o.Value = value
		return nil
	}
}

// WithWaitTimeout has a call give up if it is not its turn within d, more than 0: it
// leaves the line, and fails with ErrNotAcquired, not with context.DeadlineExceeded. It may
// take up to 100 ms more to be told who has the key: see HeldError.
// Unlike a deadline of the context it bounds the wait alone: the function that Do runs
// keeps the context as it is. For Lock, Acquire and Do; calls that do not wait refuse
// it. Default: the wait lasts for as long as the context.
func WithWaitTimeout(d time.Duration) LockOption {
	return func(o *lock.LockOptions) error {
		if d <= 0 {
			return invalid("wait timeout is %v: want more than 0", d)
		}
		o.Wait = d
		return nil
	}
}

// WithNote says what people should know of the lock while it is held, such as the job that it
// is for: Inspect shows it. It is no secret. A note has up to 8 pairs, and 512 bytes in all.
//
// It costs one more request, behind the acquisition, and one behind each extension, for which
// nobody waits; others see it once that is done. It cannot be had together with WithValue. Default: none.
func WithNote(note map[string]string) LockOption {
	note = maps.Clone(note)
	return func(o *lock.LockOptions) error {
		size := 0
		for name, text := range note {
			size += len(name) + len(text)
		}
		if len(note) > maxNotes || size > maxNotesBytes {
			return invalid("note has %d pairs and %d bytes: want no more than %d and %d", len(note), size, maxNotes, maxNotesBytes)
		}
		o.Note = note
		return nil
	}
}

const (
	maxOwner      = 128
	maxNotes      = 8
	maxNotesBytes = 512
)

func isPrintable(text string) bool {
	for _, r := range text {
		if !unicode.IsPrint(r) {
			return false
		}
	}
	return utf8.ValidString(text)
}
