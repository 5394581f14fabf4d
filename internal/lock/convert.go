package lock

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A conversion turns a lock that is held into one of another mode.
//
// Invariant: an owner value stands for one hold in one mode. So the lock gets a new one, and
// what was sent before tells nothing of it. Until Redis has answered, the lock is neither
// released nor taken for lost.
type conversion struct {
	lock   *Lock
	to     *Sharing // nil: exclusive
	value  string   // the owner value from then on
	answer chan error

	// The rest is guarded by the manager's mutex.

	ended   time.Time // zero: under way
	unheard bool      // the caller does not wait for it any more
}

// Downgrade turns a writer's lock into a reader's, without anybody else having the key in between: readers who stand
// first in the line get in with it.
func (l *Lock) Downgrade(ctx context.Context) error {
	if err := l.convert(ctx, Reader); err != nil {
		return NewError(CallDowngrade, l.Key(), err)
	}
	return nil
}

// TryUpgrade turns a reader's lock into a writer's, if nobody else reads: it fails with ErrNotAcquired otherwise, and
// the lock stays a reader's.
func (l *Lock) TryUpgrade(ctx context.Context) error {
	if err := l.convert(ctx, nil); err != nil {
		return NewError(CallTryUpgrade, l.Key(), err)
	}
	return nil
}

func (l *Lock) convert(ctx context.Context, to *Sharing) error {
	if l.isNone() {
		return ErrNotHeld
	}
	if ctx == nil {
		return Invalid("context is nil")
	}
	secret, err := ownvalue.Draw(ctx)
	if err != nil {
		return err
	}
	m := l.manager
	m.mu.Lock()
	l.checkLease(time.Now())
	m.leaveRelay(l)
	switch from := l.options.Share; {
	case l.state != held, l.left:
		err = l.notHeld()
	case m.closed:
		err = ErrClosed
	case !m.terms.single || l.bundle != nil || l.hasChosenValue() || l.options.MinHold > 0 || from != nil && from != Reader:
		err = Invalid("only readers and writers of one key can be turned into each other, without WithValue and WithMinHold, and not in a quorum")
	case to == nil && m.opts.Replicas > 0:
		err = Invalid("WithReplicas: no replica would have confirmed that the lock is a writer's")
	case l.inRedis().isConverted():
		err = Invalid("another call is changing the lock's mode")
	case from == to:
		m.exit()
		return nil
	case l.isOthers() && l.cohort.open:
		err = Invalid("the lock was entered again: see WithReentry")
	case l.isOthers():
		err = ErrNotAcquired // they read as well
	}
	if err != nil {
		m.exit()
		return err
	}
	c := m.beginConversion(l.inRedis(), to, secret)
	m.exit()
	select {
	case err := <-c.answer:
		return err
	case <-ctx.Done():
	}
	m.mu.Lock()
	defer m.exit()
	select {
	case err := <-c.answer:
		return err
	default:
	}
	c.unheard = true
	return ContextError(ctx, nil)
}

// isConverted reports whether the lock's mode is being changed. The caller holds m.mu, as for
// all below.
func (l *Lock) isConverted() bool {
	return l.extras().conversion != nil && l.extras().conversion.ended.IsZero()
}

// isVoid reports whether a request about the lock was sent before its mode was changed: what
// it was answered is about another owner value.
func (l *Lock) isVoid(sent time.Time) bool {
	return l.isConverted() || l.extras().conversion != nil && !sent.After(l.extras().conversion.ended)
}

func (m *Manager) beginConversion(l *Lock, to *Sharing, secret ownvalue.Secret) *conversion {
	c := &conversion{lock: l, to: to, value: secret.Value(m.id, l.seq), answer: make(chan error, 1)}
	l.setExtras().conversion = c
	ask := protocol.Convert{
		Keys: l.line.scriptKeys(), Value: l.value, Kind: l.kindText(), To: c.value, Grants: l.line.slot.grants,
	}
	if to != nil {
		ask.ToKind = to.kind.(string)
	}
	// The lease is not renewed meanwhile. To ask twice does no harm.
	m.askUntil(l.ttl/16, func(patience time.Duration) (any, error) {
		return m.request(l.line.slot, patience, ask.Append(nil, new(protocol.Loaded)))
	}, c.answered)
	return c
}

// askUntil has Redis asked again and again until heard, which is called with m.mu held, tells that this
// will do. A connection may have gone silent: the first is given patience to answer, and each after it
// twice as long.
func (m *Manager) askUntil(patience time.Duration, ask func(patience time.Duration) (any, error), heard func(sent time.Time, v any, err error) (again bool)) {
	m.listening.Add(1) // so that Close joins it
	go func() {
		defer m.listening.Done()
		for attempt := 0; ; attempt++ {
			sent := time.Now()
			v, err := ask(min(pipeline.MaxAnswerTime, min(pipeline.MaxAnswerTime, patience)<<min(attempt, 10)))
			m.mu.Lock()
			again, drained := heard(sent, v, err), m.drained
			m.exit()
			if !again {
				if drained { // nobody else sends what has followed from it
					m.drain()
				}
				return
			}
			time.Sleep(pipeline.Backoff(attempt))
		}
	}()
}

// request has Redis carry out one command that goes by itself, and may be sent again by the
// client. A connection gets the given time to answer, or less if the client gives it less. It
// is called without m.mu.
func (m *Manager) request(sl *slot, patience time.Duration, args []any) (any, error) {
	return m.clientFor(sl, patience).Do(context.Background(), args...).Result()
}

// requestOnce is request for what is not to be carried out twice without the manager's knowledge.
func (m *Manager) requestOnce(sl *slot, patience time.Duration, args []any) (any, error) {
	cmd := pipeline.NewCommand(args...)
	_ = m.clientFor(sl, patience).Process(context.Background(), cmd)
	return cmd.Result()
}

func (m *Manager) clientFor(sl *slot, patience time.Duration) redis.UniversalClient {
	m.mu.Lock()
	defer m.mu.Unlock()
	return pipeline.Patient(m.shardOf(sl).client, max(patience, time.Millisecond), 0)
}

// answered takes in what Redis says. It reports whether it is to be asked again.
func (c *conversion) answered(sent time.Time, v any, err error) bool {
	l, now := c.lock, time.Now()
	m := l.manager
	var r protocol.ConvertReply
	if err == nil {
		r, err = protocol.DecodeConvert(v)
	} else if f := protocol.Classify(err); f != protocol.Final && !m.closed && now.Before(l.validUntil) {
		return true
	}
	c.ended = now
	switch {
	case err != nil:
	case r.Done:
		l.value, l.amend().Share = c.value, c.to
		l.valueArg = l.value
		if l.state == held {
			l.token = r.Token
			m.present(l, now) // which is by the owner value
		}
		l.mirror()
	case r.Shared:
		err = ErrNotAcquired
	default:
		if l.state == held {
			m.lose(l, errTakenAway)
		}
		err = causes(ErrNotHeld, ErrLost, errTakenAway)
	}
	c.answer <- err
	if l.state == leaving {
		m.keeper.cleanUp(l) // which has waited for this
	}
	if r.Done && c.unheard && c.to == nil && l.state == held && !m.closed {
		if secret, err := ownvalue.Draw(context.Background()); err == nil {
			m.beginConversion(l, Reader, secret) // as its caller believes
		}
	}
	return false
}

var errConverted = errors.New("the lock's mode was changed meanwhile")
