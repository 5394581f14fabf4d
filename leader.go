package redislock

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/leader"
	"github.com/redislock/redislock/internal/lock"
)

// Lead has one process lead among all that call it with this key: it waits in the line for
// the key, runs fn when it is its turn, and holds the lock for as long as fn runs. The next
// one leads as soon as fn has returned.
//
// The context that fn gets is that of Lock.Context. It ends when ctx does, when Shutdown or
// Close is called, and when the lock is lost: before the lease is over, and so before another
// can lead. fn should return then. The lock is renewed until fn has returned, or panicked, and
// released only after that: as long as fn goes on nobody else leads, and the log says so at
// level Error, each ttl. WithAutoRenew bounds how long a term may last; default: UntilUnlock.
//
// What ends a lease early in Redis, such as a deletion of the key or a failover, is noticed at
// the next renewal, after a third of ttl. Two may lead until then, which the fencing token
// tells apart: FromContext(ctx).Token().
//
// Lead returns what fn returned, if the lock was held until then. After a loss it stands in the
// line again; likewise, after 0.05 to 10 s, where Redis or the network fails. What fn or they
// said is in the log then. Beside fn only these end it: the end of ctx, ErrClosed, a client that
// was closed, ErrInvalidArgument, and ErrReentrant, where ctx is of a lock that holds the key.
// It returns as soon as fn and Unlock do.
//
// ttl is how long nobody leads after a leader has died: 10 s, say. Of the options, WithValue and
// WithWaitTimeout are refused.
func (m *LockManager) Lead(ctx context.Context, key string, ttl time.Duration, fn func(ctx context.Context) error, opts ...LockOption) error {
	if fn == nil {
		return m.failure(lock.CallLead, key, invalid("function is nil"))
	}
	opts = append([]LockOption{WithAutoRenew(UntilUnlock)}, opts...)
	return m.manager.Office.Lead(ctx, fn, func() (*lock.Lock, any) {
		l := m.start(ctx, lock.CallLead, key, ttl, opts)
		return &l.lock, l
	})
}

// WithProclaim sets what the leader is known by: its address, say, which LockManager.Leader
// tells others. It has up to 512 bytes. For Lead and Elector, and not in a quorum, which has no
// record of that. Default: nothing.
func WithProclaim(value string) LockOption {
	return func(o *lock.LockOptions) error {
		if value == "" || len(value) > maxProclaim {
			return invalid("what the leader is known by has %d bytes: want 1 to %d", len(value), maxProclaim)
		}
		o.Proclaim = value
		return nil
	}
}

const maxProclaim = 512

// An Elector keeps an eye on whether this process leads, for code that asks again and again,
// such as a scheduler before each of its jobs. Who has one function to run while he leads wants
// Lead: only that has the next leader wait until the work has stopped.
type Elector struct {
	manager *LockManager
	key     string
	ttl     time.Duration
	opts    []LockOption
	began   atomic.Bool
	term    atomic.Pointer[context.Context] // nil: it does not lead
}

// Elector returns an elector for the key, which campaigns once Run is called. Arguments are those
// of Lead; Run tells if they cannot be used.
func (m *LockManager) Elector(key string, ttl time.Duration, opts ...LockOption) *Elector {
	return &Elector{manager: m, key: key, ttl: ttl, opts: opts}
}

// Run campaigns, leads and campaigns again until ctx ends, or for another reason that ends
// Lead, and returns that reason: never nil. If it leads then, the lock is released first. It
// can be called once; a second call fails with ErrInvalidArgument.
func (e *Elector) Run(ctx context.Context) error {
	m := e.manager
	if e.began.Swap(true) {
		return m.failure(lock.CallLead, e.key, invalid("Run was called before: an Elector runs once"))
	}
	err := m.Lead(ctx, e.key, e.ttl, func(term context.Context) error {
		e.term.Store(&term)
		<-term.Done()
		e.term.Store(nil)
		return nil
	}, e.opts...)
	switch {
	case err != nil:
		return err
	case ctx.Err() != nil:
		return m.failure(lock.CallLead, e.key, fault.OfContext(ctx, nil))
	}
	return m.failure(lock.CallLead, e.key, ErrClosed)
}

// IsLeader tells whether this process leads now, by its own clock and without asking Redis.
// What follows may take longer than the term does: see Context.
func (e *Elector) IsLeader() bool {
	_, _, leads := e.Context()
	return leads
}

// Context returns a context that ends with the term, as that which Lead gives its function, and
// the term's number, which is its fencing token; or an ended context, 0 and false if this process
// does not lead. It returns at once.
func (e *Elector) Context() (ctx context.Context, term int64, leads bool) {
	if current := e.term.Load(); current != nil {
		if l := FromContext(*current); l.Err() == nil && (*current).Err() == nil {
			return *current, l.Token(), true
		}
	}
	return noTerm, 0, false
}

// noTerm is the context of who does not lead.
var noTerm = func() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(&Error{lock.CallLead, "", ErrNotHeld})
	return ctx
}()

// ErrNoLeader: nobody leads now.
var ErrNoLeader = errors.New("nobody leads")

// A Leader is who leads. The number of its term is Token, which rises from leader to leader.
// The zero Leader is none.
type Leader struct {
	Party
	Value string // what it is known by: see WithProclaim
}

// Leader tells who leads, or fails with ErrNoLeader. The leader may have changed by the time
// that the caller reads this.
//
// Within a round trip of its election a leader is known by ID and Left alone, as is one who
// holds the key by another call than Lead: Token is 0.
//
// It asks Redis once, and waits for the answer until ctx ends, and no longer than 5 s. In a
// quorum it fails with ErrInvalidArgument, as there is no record of who leads.
func (m *LockManager) Leader(ctx context.Context, key string) (Leader, error) {
	leader, err := m.manager.Office.Leader(ctx, lock.CallLeader, key)
	if err == nil && leader.ID == "" {
		err = ErrNoLeader
	}
	if err != nil {
		return Leader{}, m.failure(lock.CallLeader, key, err)
	}
	return leaderOf(leader), nil
}

// Leaders yields who leads now, and then each change: the zero Leader where nobody leads. Of
// changes that follow each other quickly only the last may be told; terms rise.
//
// It goes on until the loop is left, or ends with an error: that of ctx, ErrClosed, that of a
// client that was closed, or ErrInvalidArgument, as in a quorum. Other failures pass, and are
// in the log.
//
// A change is told at once, and the death of a leader when its lease ends. That takes a
// connection of its own; while nothing changes, Redis is asked once a lease, and every 10 s
// where that is longer or nobody leads.
func (m *LockManager) Leaders(ctx context.Context, key string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		m.manager.Office.Leaders(ctx, key)(func(l leader.Leader, err error) bool { return yield(leaderOf(l), err) })
	}
}

func leaderOf(l leader.Leader) Leader { return Leader{partyOf(l.Party), l.Value} }
