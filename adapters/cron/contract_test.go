package cronlock_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is the run of midnight. The rival is an instance whose clock is behind.
func TestContract(t *testing.T) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease: 15 * time.Second,
		Key:   "report",
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				i, ran := start(t.Context(), t, in.Locks), false
				id, err := i.AddFunc("report", "@daily", func(ctx context.Context) {
					ran = true
					_ = in.Work(ctx) // a job has no result
				})
				require.NoError(t, err)
				return func() bool {
					i.cron.Entry(id).WrappedJob.Run()
					return ran && len(i.told()) == 0
				}
			}}
		},
		Exceptions: []adaptertest.Exception{{
			Rule: adaptertest.RuleB,
			When: func(c adaptertest.Cell) bool {
				return c.Rival && (c.Has(adaptertest.ForgottenAtEnd) ||
					c.Has(adaptertest.ForgottenBefore, adaptertest.ForgottenDuring) && !c.Heeds())
			},
			Reason: "only Redis knows that a run has begun, so an instance that comes late repeats one that Redis has forgotten",
		}},
	})
}
