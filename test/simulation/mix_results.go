package simulation

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/redislock/redislock"
)

// This file checks what an error says against what has happened. checkAnswer asks whether a call may fail at all.

// errOfAnotherCall is the cause with which contexts end, as those of an errgroup do. None of it is true of their calls.
var errOfAnotherCall = errors.Join(
	redislock.ErrUnavailable, &redislock.PauseError{},
	redislock.ErrNotReleased, redislock.ErrNotAcquired, redislock.ErrNotHeld, redislock.ErrBroken, redislock.ErrReleased,
	redislock.ErrReentrant, redislock.ErrClosed, redislock.ErrQueueFull, redislock.ErrLimit, redislock.ErrInvalidArgument,
	&redislock.DeadlockError{}, &redislock.HeldError{Info: redislock.Info{Key: "another key"}},
)

// judgeFailure checks the error of a call that got no lock.
func (a *actor) judgeFailure(ctx context.Context, c *claim, err error) {
	m := a.mix
	is := func(target error) bool { return errors.Is(err, target) }
	ended, cause := ctx.Err() != nil, context.Cause(ctx)
	withinBroken := errors.Is(cause, redislock.ErrBroken) && !errors.Is(cause, errOfAnotherCall) // ctx has ended with its own lock
	m.locked(func() {
		m.later = append(m.later, func() {
			for _, claimed := range []struct {
				sentinel error
				isTrue   bool
			}{
				{redislock.ErrNotReleased, false},
				{redislock.ErrReentrant, false},
				{redislock.ErrInvalidArgument, false},
				{redislock.ErrDeadlock, c.nested},
				{redislock.ErrClosed, c.service.stopped <= c.answered},
				{redislock.ErrLimit, c.weight > 0 && len(m.limitCalls) > 0},
				{redislock.ErrBroken, withinBroken || slices.ContainsFunc(c.keys, m.brokenOn)},
				{errOfAnotherCall, ended},
			} {
				if is(claimed.sentinel) && !claimed.isTrue {
					m.story.violation("result: %s is told %q: %v", c, claimed.sentinel, err)
				}
			}
			if held := new(redislock.HeldError); errors.As(err, &held) && !m.wantedByAnother(c, held.Info.Key) {
				m.story.violation("result: %s is told that %s is taken: %v", c, held.Info.Key, err)
			}
			m.checkVerdict(c, err)
		})
	})
}

// checkVerdict checks the branch that a call's error takes in the switch of the README.
func (m *mix) checkVerdict(c *claim, err error) {
	is := func(target error) bool { return errors.Is(err, target) }
	_, held := errors.AsType[*redislock.HeldError](err)
	_, paused := errors.AsType[*redislock.PauseError](err)
	var wrong string
	switch {
	case is(redislock.ErrUnavailable) && held:
		wrong = "that Redis is the trouble, and who has the key"
	case is(redislock.ErrUnavailable) && strings.Contains(err.Error(), ": MOVED "):
		// Its latest request has failed: a client learns of a slot's move only by a request, however long ago the move was.
	case is(redislock.ErrUnavailable) && !paused && m.calm(c.called, c.answered):
		wrong = "that a healthy Redis is the trouble"
	case paused && (!m.guarded || !is(redislock.ErrUnavailable)):
		wrong = "of a pause that is none, or is no trouble"
	case is(redislock.ErrUnavailable), is(redislock.ErrLost), is(redislock.ErrQueueFull):
	case err == redislock.ErrNotAcquired: //nolint:errorlint // it stands for the false and nil of TryDo
	case strings.Contains(err.Error(), "the key is crowded"): // its turn was passed on
	case !m.calm(c.called, c.answered) && strings.Contains(err.Error(), "times a key was lost"):
		// It has had some of its keys: see "What an error says" in docs/guarantees.md.
	case len(c.keys) > 1 && !held && is(redislock.ErrNotAcquired) && m.hadRival(c, c.keys...):
		// It has waited for an earlier key, and its overtime has ended before a later one was answered.
	case !held && is(redislock.ErrNotAcquired) && strings.Contains(err.Error(), "nobody has won the vote") && m.hadRival(c, c.keys...):
		// Others have the key on some nodes.
	case !held && is(redislock.ErrNotAcquired) && m.topology == inQuorum && m.brokenDuring(c):
		// Its vote was won, and the key was taken away before the vote was confirmed.
	case is(redislock.ErrNotAcquired) && !held:
		wrong = "that others have a key that was never found taken"
	case !is(redislock.ErrNotAcquired) && held && is(context.DeadlineExceeded):
		wrong = "nothing of the holder behind which its deadline has passed"
	}
	if wrong != "" {
		m.story.violation("verdict: %s is told %s: %v", c, wrong, err)
	}
}

// wantedByAnother reports whether key is one of a claim's, and something else may have taken it before the answer.
func (m *mix) wantedByAnother(c *claim, key string) bool {
	if !slices.Contains(c.keys, key) {
		return false
	}
	return !m.calm(c.called, c.answered) || m.hadRival(c, key)
}

// hadRival reports whether another claim has asked for one of the keys before c's answer.
func (m *mix) hadRival(c *claim, keys ...string) bool {
	return slices.ContainsFunc(m.claims, func(other *claim) bool {
		return other != c && other.called <= c.answered && slices.ContainsFunc(keys, func(key string) bool { return slices.Contains(other.keys, key) })
	})
}

// judgeRun checks the error of a call whose function has returned nil.
func (a *actor) judgeRun(c *claim, err error) {
	lost := errors.Is(err, redislock.ErrLost)
	switch {
	case err != nil && (!lost || c.trusted), errors.Is(err, redislock.ErrUnavailable), errors.Is(err, redislock.ErrNotAcquired):
		a.mix.violation("result: the function of %s has succeeded, and it is told: %v", c, err)
	case errors.Is(c.lock.Err(), redislock.ErrLost) && !lost && !c.trusted:
		a.mix.violation("result: %s has lost its lock, and is told: %v", c, err)
	}
}
