package adaptertest

import (
	"context"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// The suite must see each way of breaking a rule.
func TestSuiteFindsTheFaultsOfCarelessAdapters(t *testing.T) {
	const lease = 6 * time.Second
	type work = func(context.Context, Instance) error
	plain := func(ctx context.Context, in Instance) error { return in.Work(ctx) }
	for name, c := range map[string]struct {
		cell    Cell
		adapter Adapter
		work    work
		want    []Rule
	}{
		"nothing":                {cell: Cell{Broken, false, ReturnsError}, work: plain},
		"believes a nil":         {cell: Cell{Broken, false, ReturnsNil}, work: plain, want: []Rule{RuleA}},
		"lets the rival repeat":  {cell: Cell{ForgottenAtEnd, true, ReturnsError}, work: plain, want: []Rule{RuleB}},
		"lets the client repeat": {cell: Cell{NoFault, false, ReturnsError}, adapter: Adapter{Retried: true}, work: plain, want: []Rule{RuleB}},
		"tries once":             {cell: Cell{AwayWhenDue, false, ReturnsError}, work: plain, want: []Rule{RuleC}},
		"gives up at an error":   {cell: Cell{ErrorsWhenDue, false, ReturnsError}, work: plain, want: []Rule{RuleC}},
		"believes a late nil": {cell: Cell{Broken, false, StopsSlowly}, want: []Rule{RuleA}, work: func(ctx context.Context, in Instance) error {
			ended := make(chan time.Time, 1)
			context.AfterFunc(ctx, func() { ended <- time.Now() })
			if err := in.Work(ctx); err != nil || time.Since(<-ended) < time.Second {
				return ctx.Err()
			}
			return nil
		}},
		"does not tell the work": {cell: Cell{Broken, false, ReturnsError}, want: []Rule{RuleB}, work: func(ctx context.Context, in Instance) error {
			return in.Work(context.WithoutCancel(ctx))
		}},
		"goes on to the next step": {cell: Cell{ForgottenAtEnd, false, ReturnsError}, adapter: Adapter{TwoSteps: true}, want: []Rule{RuleB},
			work: func(ctx context.Context, in Instance) error {
				_ = in.Work(ctx)
				return in.Next(context.WithoutCancel(ctx))
			}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.adapter.Lease, c.adapter.Key = lease, "job"
				c.adapter.Start = func(t *testing.T, _ Cell) Service {
					return Service{Instance: func(in Instance) func() bool {
						return func() bool {
							lock, err := in.Locks.TryLock(t.Context(), "job", lease, redislock.WithAutoRenew(redislock.UntilUnlock))
							if err != nil {
								return false
							}
							defer lock.Unlock()
							ctx, cancel := lock.Context(t.Context())
							defer cancel()
							return c.work(ctx, in) == nil
						}
					}}
				}
				breaches, story := play(t, c.adapter, c.cell)
				require.Equal(t, c.want, slices.Sorted(maps.Keys(breaches)), story)
			})
		})
	}
}

func TestExceptionCoversItsRuleAloneAndMustApply(t *testing.T) {
	brokenA := map[Rule]string{RuleA: "somehow"}
	require.Empty(t, verdict(brokenA, []Exception{{Rule: RuleA}}))
	require.Empty(t, verdict(nil, []Exception{{Rule: RuleA, ByChance: true}}))
	require.Equal(t, []string{"rule A is broken: somehow", "rule B is kept, so this exception does not apply: because"},
		verdict(brokenA, []Exception{{Rule: RuleB, Reason: "because"}}))
}
