package redislock

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Mode says beside whom a lock is held. The zero Mode is none: that of a nil or zero Lock.
type Mode uint8

const (
	// Exclusive: by one alone, as Lock, TryLock and Do have it.
	Exclusive Mode = iota + 1

	// Shared: beside other readers, as RLock has it.
	Shared

	// Permits: beside others of a Semaphore, as long as there are permits left.
	Permits
)

var modes = [...]string{"none", "exclusive", "shared", "permits"}

// String returns the mode in one word: "exclusive", "shared", "permits" or "none".
func (m Mode) String() string {
	if int(m) < len(modes) {
		return modes[m]
	}
	return fmt.Sprintf("Mode(%d)", uint8(m))
}

// MarshalText returns what String does.
func (m Mode) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText reads what MarshalText has written.
func (m *Mode) UnmarshalText(text []byte) error {
	for mode := Exclusive; mode <= Permits; mode++ {
		if string(text) == strings.ToLower(mode.String()) {
			*m = mode
			return nil
		}
	}
	if len(text) == 0 || string(text) == "none" {
		*m = 0
		return nil
	}
	return invalid("mode is %q: want exclusive, shared or permits", text)
}

// RLock starts to acquire the key for reading, and returns at once: any number of readers
// hold it together, and nobody else meanwhile. Readers and writers (Lock, TryLock, Do) stand
// in the same line, first come, first served: who comes after a writer that waits is not let
// in before it, so that neither starve. Arguments, and all methods of the Lock, are those of
// Lock.
//
// Each reader has a lease of its own. One that dies keeps a writer waiting for the rest of
// its own lease, whatever the others do. All who read at a time have the same fencing token,
// which is above that of each writer before and below that of each writer after them.
//
// It refuses WithValue, and does not work in a quorum, where no line could keep writers from
// starving. Source of the idea: sync.RWMutex, and the fair queues of semaphores.
func (m *LockManager) RLock(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) *Lock {
	return m.start(ctx, lock.CallRLock, key, ttl, with(opts, reading))
}

// TryRLock acquires the key for reading if no writer holds it and nobody waits for it, and
// fails with ErrNotAcquired otherwise. It never waits for others, only for Redis's answer.
// Arguments are those of RLock.
func (m *LockManager) TryRLock(ctx context.Context, key string, ttl time.Duration, opts ...LockOption) (*Lock, error) {
	return m.start(ctx, lock.CallTryRLock, key, ttl, with(opts, reading)).acquired()
}

// RDo is Do for reading: it runs fn while holding the key beside other readers.
func (m *LockManager) RDo(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	return m.do(ctx, lock.CallRDo, key, ttl, fn, with(opts, reading))
}

// reading has a lock held beside other readers.
func reading(o *lock.LockOptions) error {
	o.Share = protocol.Reader
	return nil
}

// with returns the options and one more, in memory of its own.
func with(opts []LockOption, opt LockOption) []LockOption {
	return append(opts[:len(opts):len(opts)], opt)
}

// Mode returns how the lock is held, or is to be.
func (l *Lock) Mode() Mode { return Mode(l.in().View().Mode) }

// Downgrade turns a writer's lock into a reader's, without anybody else having the key in
// between: readers who stand first in the line get in with it. The lock has another fencing
// token from then on, that of all who read now. ValidUntil stays as it is.
//
// It returns when Redis has confirmed it, or with ctx; the manager goes on with it until the
// lease ends. So the caller is to write no more, whatever it returns. It fails with
// ErrNotHeld if the lock is not held, together with ErrLost if it was lost. A reader's lock
// is left as it is. Of a semaphore, a quorum, and with WithValue it is refused.
func (l *Lock) Downgrade(ctx context.Context) error { return l.in().Downgrade(ctx, protocol.Reader) }

// TryUpgrade turns a reader's lock into a writer's, if nobody else reads: it fails with
// ErrNotAcquired otherwise, and the lock stays a reader's. It never waits for others, as two
// readers would wait for each other, and does not heed the line: a writer that waits goes on
// waiting. The lock has another fencing token from then on.
//
// It returns when Redis has confirmed it, or with ctx: the lock is a reader's then, and the
// manager sees to it that it stays one. Other errors, and what is refused, are those of
// Downgrade; and a manager with WithReplicas refuses it, as no replica is asked.
func (l *Lock) TryUpgrade(ctx context.Context) error { return l.in().TryUpgrade(ctx) }
