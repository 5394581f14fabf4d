package lock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// ErrBroken: the lock was taken away by Break or WithSteal.
var ErrBroken error = brokenError{}

type brokenError struct{}

func (brokenError) Error() string { return "lock broken" }

func (brokenError) Is(target error) bool {
	return target == ErrLost || target == errTakenAway //nolint:errorlint // it asks for these alone
}

const (
	// leaderGrace is for how long a leader whose lock is broken may go on with what it has to
	// end, unless the caller says otherwise.
	leaderGrace = 5 * time.Second
)

// BreakOption configures one call of Break.
type BreakOption func(*Breaking) error

// Breaking is what is said of one call of Break.
type Breaking struct {
	Grace  time.Duration // negative: leaderGrace for a leader, and none for others
	alone  bool          // only who holds the key alone
	Reason string
}

// Break takes a lock away from the holder that was seen: holderID is the Party.ID of one of Info.Holders, as Inspect
// and HeldError have them.
func (m *Manager) Break(ctx context.Context, key, holderID string, opts []BreakOption) error {
	if err := m.breakLock(ctx, key, holderID, opts); err != nil {
		return NewError(CallBreak, m.opts.Prefix+key, err)
	}
	return nil
}

func (m *Manager) breakLock(ctx context.Context, key, holderID string, opts []BreakOption) error {
	if err := m.checkKey(ctx, key); err != nil {
		return err
	}
	if err := CheckHolder(holderID); err != nil {
		return err
	}
	b := Breaking{Grace: -1}
	for _, opt := range opts {
		if opt == nil {
			return Invalid("a break option is nil")
		}
		if err := opt(&b); err != nil {
			return err
		}
	}
	if b.Grace > 0 && !m.terms.single {
		return Invalid("WithBreakGrace: the nodes of a quorum cannot keep a key taken together")
	}
	w, err := m.takeAway(ctx, m.opts.Prefix+key, holderID, b)
	if err != nil || !m.terms.single {
		return err
	}
	m.mu.Lock()
	x := w.ghost(m)
	if w.grace > 0 {
		m.handOnAfter(x, w.grace)
		m.exit()
		return nil
	}
	x.ttl = maxUnlock
	m.unlocking.add(m, x, time.Now())
	m.submit(&op{kind: opRelease, lock: x})
	m.exit()
	defer context.AfterFunc(ctx, func() {
		m.mu.Lock()
		defer m.exit()
		x.confirmed(nil)
	})()
	x.cleaned.Wait() // if it fails, the key comes free by itself a moment later
	return nil
}

// CheckHolder refuses what cannot be the Party.ID of a holder.
func CheckHolder(id string) error {
	switch id {
	case "":
		return Invalid("the holder's id is empty: see Party.ID")
	case ownvalue.ID(""):
		return Invalid("the holder is another program, or has an owner value of its own: it cannot be told from its successor")
	}
	return nil
}

// A wreck is what is left of a lock that was broken, until its key is handed on.
type wreck struct {
	key   string
	value string // that the key has, or one of its sharers
	share *Sharing
	grace time.Duration // for which it is left to the holder
}

// ghost stands for a lock that has the wreck's value. The caller holds m.mu.
func (w *wreck) ghost(m *Manager) *Lock {
	x := m.ghost(w.key, w.value)
	x.amend().Share = w.share
	return x
}

// takeAway breaks the lock of one who holds the key, and has him told. It is called without
// m.mu.
//
// Invariant: only the owner value by which the holder was found is replaced, so that whoever
// comes after him loses nothing.
func (m *Manager) takeAway(ctx context.Context, key, holderID string, b Breaking) (*wreck, error) {
	value, share, err := m.findHolder(ctx, key, holderID)
	if err != nil {
		return nil, err
	}
	if b.alone && share != nil {
		return nil, Invalid("WithSteal: the holder shares the key with others")
	}
	w := &wreck{key: key, share: share}
	manager, _, _ := ownvalue.Parse(value)
	m.mu.Lock()
	who := m.desk.Identity()
	told := protocol.Broken{Value: value, By: inspect.NameOf(who.Owner, who.Host, who.PID), Reason: b.Reason}
	sl := m.slotOf(key)
	keys := append(protocol.ScriptKeys(key, key, sl.fence)[1:], protocol.AboutOf(key), protocol.BrokenOf(key))
	grants := sl.grants
	m.mu.Unlock()
	grace, kind := any(""), any("")
	if b.Grace >= 0 {
		grace = b.Grace.Milliseconds()
	}
	if share != nil {
		kind = share.kind
	}
	if m.terms.single {
		w.value = protocol.BrokenValue(value)
	}
	broken, gone := 0, 0
	answers, err := m.askServers(ctx, func() *inspect.Errand {
		return inspect.Call("break.lua", keys, value, w.value, grace, leaderGrace.Milliseconds(), grants, kind,
			ownvalue.ID(value), protocol.BrokenMargin.Milliseconds(), protocol.NoticeChannel+manager, told.String())
	}, func(a serverAnswer, majority int) bool {
		left, ok := protocol.AsInt(a.reply)
		switch {
		case a.err != nil || !ok:
		case left < 0:
			gone++
		default:
			broken++
			w.grace = time.Duration(left) * time.Millisecond
		}
		return broken >= majority || gone >= majority
	})
	switch {
	case err != nil:
		return nil, err
	case broken <= len(answers)/2 && gone > len(answers)/2:
		return nil, errNotThatOne
	case broken <= len(answers)/2:
		return nil, undecided(answers)
	}
	m.log.Info("redislock: lock broken", "key", key, "owner", ownvalue.ID(value), "grace", w.grace, "reason", b.Reason)
	if manager == m.id { // it may not listen yet
		m.mu.Lock()
		m.wasBroken(told)
		m.exit()
	}
	return w, nil
}

var errNotThatOne = causes(ErrNotHeld, errors.New("the holder that was named does not hold the key, or not any more"))

// findHolder returns the owner value of who holds a key and goes by that id, and how he shares it.
func (m *Manager) findHolder(ctx context.Context, key, id string) (value string, share *Sharing, err error) {
	phase := ""
	answers, err := m.askServers(ctx, func() *inspect.Errand { return &inspect.Errand{Args: []any{"get", key}} },
		func(a serverAnswer, _ int) bool {
			switch text, _ := a.reply.(string); {
			case ownvalue.ID(text) == id:
				value = text
			case (protocol.Standing{Holder: text}).IsShared():
				phase = text
			}
			return value != ""
		})
	if err != nil || value != "" {
		return value, nil, err
	}
	if phase == "" {
		told := 0
		for _, a := range answers {
			if a.err == nil || errors.Is(a.err, redis.Nil) {
				told++
			}
		}
		if told <= len(answers)/2 {
			return "", nil, undecided(answers)
		}
		return "", nil, errNotThatOne
	}
	answers, err = m.askServers(ctx, func() *inspect.Errand {
		return &inspect.Errand{Args: []any{"zrange", protocol.KeysOf(key).Sharers, 0, -1}}
	}, func(serverAnswer, int) bool { return true })
	if err == nil {
		err = answers[0].err
	}
	if err != nil {
		return "", nil, err
	}
	sharers, _ := answers[0].reply.([]any)
	for _, sharer := range sharers {
		text, _ := sharer.(string)
		value, n, ok := protocol.ParseSharer(text)
		if !ok || ownvalue.ID(value) != id {
			continue
		}
		if (protocol.Standing{Holder: phase}).OfPermits() {
			return value, permits(n, n), nil
		}
		return value, Reader, nil
	}
	return "", nil, errNotThatOne
}

// A serverAnswer is what one of the servers says that have all keys.
type serverAnswer struct {
	reply any
	err   error // errNoAnswer: none yet
}

// undecided says why nobody can tell what has come of a request.
func undecided(answers []serverAnswer) error {
	var reasons []error
	for i, a := range answers {
		if a.err != nil && !errors.Is(a.err, redis.Nil) {
			if len(answers) == 1 {
				return a.err
			}
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(answers), a.err))
		}
	}
	return causes(append([]error{errors.New("no majority of the nodes agrees")}, reasons...)...)
}

// askServers has all servers run an errand, and returns their answers: as soon as enough says so of one
// that has come, or once all are there. It is called without m.mu, and calls enough without it.
func (m *Manager) askServers(ctx context.Context, request func() *inspect.Errand, enough func(a serverAnswer, majority int) bool) ([]serverAnswer, error) {
	if ctx.Err() != nil {
		return nil, ContextError(ctx, nil)
	}
	type numbered struct {
		i int
		serverAnswer
	}
	m.mu.Lock()
	runners := m.desk.Runners()
	heard := make(chan numbered, len(runners)) // room for those that come when nobody waits any more
	for i, r := range runners {
		e := request()
		e.Done = func(reply any, err error) { heard <- numbered{i, serverAnswer{reply, err}} }
		r.Send(e)
	}
	m.exit()
	answers := slices.Repeat([]serverAnswer{{err: errNoAnswer}}, len(runners))
	timer := time.NewTimer(maxInspect)
	defer timer.Stop()
	for range runners {
		select {
		case a := <-heard:
			answers[a.i] = a.serverAnswer
			if errors.Is(a.err, ErrClosed) {
				return nil, ErrClosed
			}
			if enough(a.serverAnswer, len(runners)/2+1) {
				return answers, nil
			}
		case <-ctx.Done():
			return nil, ContextError(ctx, nil)
		case <-m.quit.Done():
			return nil, ErrClosed
		case <-timer.C:
			return nil, noAnswerWithin(maxInspect)
		}
	}
	return answers, nil
}

// wasBroken takes in that a lock here was taken away. The caller holds m.mu.
func (m *Manager) wasBroken(b protocol.Broken) {
	for l := range m.holds.all {
		if l.value != b.Value {
			continue
		}
		detail := fmt.Sprintf("by %q", b.By)
		if b.Reason != "" {
			detail += ": " + b.Reason
		}
		l = l.inRedis()
		m.lose(l, causes(ErrBroken, errors.New(detail)))
		l.setExtras().restUntil = nil
		if m.terms.single {
			l.valueArg = protocol.BrokenValue(l.value) // by which Unlock hands the key on
		}
		return
	}
	for l := m.unlocking.locks.first; l != nil; l = l.next {
		l.sole = l.sole || l.value == b.Value
	}
	for _, s := range m.stays.keys {
		if s.value == b.Value {
			m.drop(s)
			m.handOnAfter(m.ghost(s.key, protocol.BrokenValue(s.value)), brokenStay)
			return
		}
	}
}

func (m *Manager) checkSteal(verb string, o *LockOptions) error {
	if o.Steals == "" {
		return nil
	}
	switch verb {
	case CallLock, CallAcquire, CallDo, CallTryLock, CallTryDo:
	default:
		return Invalid("WithSteal: %s does not take it", verb)
	}
	switch {
	case o.Share != nil:
		return Invalid("WithSteal: it is for a lock that is held alone")
	case !m.terms.single:
		return Invalid("WithSteal: the nodes of a quorum cannot hand on a key together")
	case o.Value != "":
		return Invalid("WithSteal: a lock with a value of the caller's choice cannot have it")
	}
	return nil
}

// steal puts a new lock on its way that takes another's away: it breaks that, and goes on with what is left
// of it. The caller holds m.mu.
func (m *Manager) steal(l *Lock) {
	id := l.options.Steals
	l.amend().Steals = ""
	m.listening.Go(func() { // so that Close joins it
		// Who gives up in the middle leaves a key that is to be handed on: so the answer is waited for.
		w, err := m.takeAway(context.WithoutCancel(l.ctx), l.key, id, Breaking{alone: true})
		m.mu.Lock()
		defer m.exit()
		switch {
		case l.state != waiting && err == nil:
			m.submit(&op{kind: opRelease, lock: w.ghost(m)})
		case l.state != waiting:
		case err == nil:
			l.amend().resumes = w.value
			m.sendAcquire(&op{kind: opAcquire, lock: l})
		case errors.Is(err, ErrNotHeld):
			m.keeper.enter(l)
		default:
			m.abandon(l, err)
		}
	})
}
