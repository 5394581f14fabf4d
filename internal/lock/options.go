package lock

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// KeyspaceMode is that of the public package, which says what each means.
type KeyspaceMode int

const (
	KeyspaceAuto KeyspaceMode = iota
	KeyspaceRequired
	KeyspaceOff
	KeyspacePassive
)

// Option configures a manager.
type Option func(*Options) error

// Options are those of a manager. The functions of the public package that set them check them, too.
type Options struct {
	Prefix   string
	Log      *slog.Logger
	MaxQueue int
	Keyspace KeyspaceMode
	Owner    string        // what people call the manager by; empty: the default
	Guard    time.Duration // that nodes of a quorum have to have been up

	Replicas       int // that have to confirm an acquisition
	ReplicaTimeout time.Duration

	Observers []Observer
	Class     func(key string) string // nil: there are none
	SlowWait  time.Duration           // after which the log is told; 0: never
	Deadlock  time.Duration           // after which a wait is looked into; 0: never
	Direct    bool                    // see WithoutLocalHandover
	Profile   bool
}

// LockOption configures one acquisition.
type LockOption func(*LockOptions) error

// LockOptions are those of one acquisition.
type LockOptions struct {
	Renew   bool
	Linger  int32 // how long the key may stay with the manager, in us; 0: it does not
	MaxHold time.Duration
	Value   string
	Wait    time.Duration // 0: for as long as the context lasts
	Share   *Sharing      // nil: exclusive

	Proclaim string        // what the leader is known by
	MinHold  time.Duration // the key stays taken for so long at least
	ttl      time.Duration // as the caller has it: by which WithAutoRenew prolongs the lease
	resumes  string        // the owner value of the lock to go on with: see Resume
	Steals   string        // the id of the holder whose lock it takes away: see WithSteal
	Reenters bool          // it may have what its session has: see WithReentry
	Note     map[string]string
}

// noOptions are those of all locks whose callers give none. Nobody changes them.
var noOptions LockOptions

// amend returns options of the lock's own, which may be changed. The caller holds the manager's mutex.
func (l *Lock) amend() *LockOptions {
	o := *l.options
	l.options = &o
	return &o
}

// Parse checks everything that a caller says of one acquisition. It returns the options, also with an error.
func (m *Manager) Parse(ctx context.Context, verb, name string, ttl time.Duration, opts []LockOption) (*LockOptions, error) {
	if err := m.checkKey(ctx, name); err != nil {
		return &noOptions, err
	}
	if err := m.checkTTL(ttl); err != nil || len(opts) == 0 {
		return &noOptions, err
	}
	o := &LockOptions{ttl: ttl.Truncate(time.Millisecond)}
	if err := m.setAll(verb, ttl, opts, o); err != nil || !o.Renew {
		return o, err
	}
	// Locks that are renewed stay for long. Most have the options of the one before, and share them.
	if last := m.lastOptions.Load(); last != nil && last.equal(o) {
		return last, nil
	}
	m.lastOptions.Store(o)
	return o, nil
}

// equal reports whether one may stand for the other. Those with a note never do.
func (o *LockOptions) equal(p *LockOptions) bool {
	return o.Renew == p.Renew && o.Linger == p.Linger && o.MaxHold == p.MaxHold && o.Value == p.Value && o.Wait == p.Wait &&
		o.Share == p.Share && o.Proclaim == p.Proclaim && o.MinHold == p.MinHold && o.ttl == p.ttl && o.resumes == p.resumes &&
		o.Steals == p.Steals && o.Reenters == p.Reenters && o.Note == nil && p.Note == nil
}

func (m *Manager) setAll(verb string, ttl time.Duration, opts []LockOption, o *LockOptions) error {
	for _, opt := range opts {
		if opt == nil {
			return Invalid("a lock option is nil")
		}
		if err := opt(o); err != nil {
			return err
		}
	}
	if err := m.checkMinHold(o); err != nil {
		return err
	}
	if o.Renew && o.MaxHold < ttl {
		return Invalid("auto-renew: max hold %v is below the ttl %v", o.MaxHold, ttl)
	}
	if o.Share != nil {
		switch {
		case !m.terms.single:
			return Invalid("a quorum has no line: readers and permits need a single server, a Sentinel or a cluster")
		case o.Value != "":
			return Invalid("WithValue: %s does not take it, as others hold the key as well", verb)
		case o.MinHold > 0:
			return Invalid("WithMinHold: %s does not take it, as others hold the key as well", verb)
		}
	}
	if o.Wait > 0 && tries(verb) {
		return Invalid("WithWaitTimeout: %s does not wait", verb)
	}
	if err := o.checkLinger(verb, ttl); err != nil {
		return err
	}
	if err := o.checkNote(); err != nil {
		return err
	}
	if err := m.checkSteal(verb, o); err != nil {
		return err
	}
	if err := o.checkReentry(verb); err != nil {
		return err
	}
	return m.checkLeading(verb, o)
}

func (m *Manager) checkKey(ctx context.Context, name string) error {
	switch {
	case ctx == nil:
		return Invalid("context is nil")
	case name == "":
		return Invalid("key is empty")
	case strings.HasPrefix(m.opts.Prefix+name, protocol.Reserved):
		return Invalid("keys that begin with %q belong to the library", protocol.Reserved)
	}
	return nil
}

func (m *Manager) checkTTL(ttl time.Duration) error {
	switch {
	case ttl < time.Millisecond:
		return Invalid("ttl is %v: want 1ms or more", ttl)
	case ttl > protocol.MaxTTL:
		return Invalid("ttl is %v: want 100 years or less", ttl)
	case ttl < m.terms.minTTL:
		return Invalid("ttl is %v: want %v or more of a quorum, which takes %v off for drift", ttl, m.terms.minTTL, m.terms.drift)
	case m.opts.Guard > 0 && ttl > m.opts.Guard:
		return Invalid("ttl is %v: the restart guard is for %v or less", ttl, m.opts.Guard)
	}
	return nil
}
