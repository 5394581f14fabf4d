package sharing

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

var mixes = flag.Int("mixes", 20, "how many random mixes of features to try")

// Features that work alone may fail where they meet. Callers use them on one key in a random order, and nothing goes
// wrong with Redis. So no lock is lost, only readers and re-entries hold the key together, every waiter is served, and
// the key is free in the end.
func TestFeaturesInRandomMixes(t *testing.T) {
	harness.SkipIfShort(t)
	eachMix(t, func(m *mix, _ *harness.Wire) {
		time.Sleep(oneOf(m, 0, time.Millisecond, time.Millisecond, 7*time.Millisecond, 60*time.Millisecond))
	})
}

// The same holds if requests are carried out long after another copy of them was answered. Some pauses are long enough
// for the key to count as free again, so that callers begin with a claim, and not by joining the line.
func TestFeaturesInRandomMixesWithLateRequests(t *testing.T) {
	harness.SkipIfShort(t)
	eachMix(t, func(m *mix, w *harness.Wire) {
		time.Sleep(oneOf(m, 0, time.Millisecond, 60*time.Millisecond, 300*time.Millisecond, 1100*time.Millisecond))
		if m.IntN(2) == 0 {
			f := &harness.Fate{Before: oneOf(m, 100*time.Millisecond, harness.Lateness/2, harness.Lateness), Lost: m.IntN(4) == 0}
			m.t.Logf("the next request: %+v", *f)
			w.Next.Store(f)
		}
	})
}

// eachMix plays random histories. between is called between two steps, with the wire of the busier manager.
func eachMix(t *testing.T, between func(m *mix, w *harness.Wire)) {
	for seed := range uint64(harness.Rounds(*mixes)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				m, w := &mix{t: t, Rand: rand.New(rand.NewPCG(seed, 0))}, harness.NewWire(b)
				managers := []*redislock.LockManager{b.Manager, b.Manager, b.Manager, b.Another(t).Manager}
				b.Delay.Store(int64(seed%2) * int64(time.Millisecond))
				defer b.Delay.Store(0)
				for range 60 {
					m.step(oneOf(m, managers...))
					between(m, w)
				}
				w.Next.Store(nil)
				time.Sleep(2 * harness.Lateness)
				for len(m.calls) > 0 {
					time.Sleep(time.Second / 4)
					held := m.holders()
					require.NotEmpty(t, held, "callers wait for a key that nobody holds")
					m.unlock(held[0])
				}
				time.Sleep(time.Second)
				require.Empty(t, b.Taken("key", "other"))
			})
		})
	}
}

// A mix is one random history.
type mix struct {
	*rand.Rand
	t     *testing.T
	calls []mixedCall // those that were not unlocked
}

type mixedCall struct {
	*redislock.Lock
	manager   *redislock.LockManager
	outermost *redislock.Lock // the lock itself, unless it is a re-entry
}

func oneOf[T any](m *mix, all ...T) T { return all[m.IntN(len(all))] }

// holders checks the promises, and returns the calls that hold the key.
func (m *mix) holders() (held []mixedCall) {
	synctest.Wait()
	for _, c := range m.calls {
		require.NoError(m.t, c.Err())
		if !harness.IsClosed(c.Settled()) {
			continue
		}
		for _, other := range held {
			readers := c.Mode() == redislock.Shared && other.Mode() == redislock.Shared
			require.True(m.t, readers || c.outermost == other.outermost, "%v holds the key beside %v", c.Lock, other.Lock)
		}
		held = append(held, c)
	}
	return held
}

func (m *mix) unlock(c mixedCall) {
	m.t.Log("Unlock", c.Lock)
	require.NoError(m.t, c.Unlock())
	m.calls = slices.DeleteFunc(m.calls, func(other mixedCall) bool { return other == c })
}

func (m *mix) step(manager *redislock.LockManager) {
	held := m.holders()
	if len(held) == 0 || len(m.calls) < 6 && m.IntN(3) == 0 {
		m.arrive(manager)
		return
	}
	switch c := oneOf(m, held...); m.IntN(10) {
	case 0, 1:
		opts := []redislock.LockOption{redislock.WithReentry(), redislock.WithAutoRenew(time.Hour)}[:1+m.IntN(2)]
		inner := c.manager.RLock(harness.InsideOf(m.t, c.Lock), "key", oneOf(m, time.Minute/2, time.Hour), opts...)
		m.t.Log("re-entry", inner, len(opts))
		m.calls = append(m.calls, mixedCall{inner, c.manager, c.outermost})
	case 2, 3:
		err := oneOf(m, c.Downgrade, c.TryUpgrade)(ctx) // either may be refused
		m.t.Log("conversion", c.Lock, c.Mode(), err)
		require.NotErrorIs(m.t, err, redislock.ErrNotHeld)
	case 4:
		m.t.Log("Extend", c.Lock)
		require.NoError(m.t, c.Extend(ctx, oneOf(m, time.Minute, time.Hour)))
	case 5:
		m.unlock(oneOf(m, m.calls...))
	default:
		m.unlock(c)
	}
}

// arrive lets one caller, or several of the same kind, ask for the key.
func (m *mix) arrive(manager *redislock.LockManager) {
	kind := oneOf(m, "plain", "plain", "renewed", "lingering", "resting", "reader", "reader", "several")
	opts := map[string][]redislock.LockOption{
		"renewed":   {redislock.WithAutoRenew(time.Hour)},
		"lingering": {redislock.WithLinger(10 * time.Millisecond)},
		"resting":   {redislock.WithMinHold(20 * time.Millisecond)},
	}[kind]
	for range oneOf(m, 1, 1, 4) {
		var l *redislock.Lock
		switch kind {
		case "reader":
			l = manager.RLock(ctx, "key", time.Minute)
		case "several":
			l = manager.LockAll(ctx, []string{"key", "other"}, time.Minute)
		default:
			l = manager.Lock(ctx, "key", time.Minute, opts...)
		}
		m.t.Log(kind, l)
		m.calls = append(m.calls, mixedCall{l, manager, l})
	}
}
