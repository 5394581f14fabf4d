package faults

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/integration/harness"
)

// While a password is changed, Redis refuses new connections for a moment. Whoever only asks how things stand is not told that.
func TestQueriesSurviveAPasswordChange(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		m := b.Manager
		terms, result := harness.Lead(ctx, m, time.Minute)
		term := <-terms
		time.Sleep(time.Second)
		permits := m.Semaphore("permits", 3)
		for name, ask := range map[string]func() error{
			"Inspect": func() error { _, err := m.Inspect(ctx, "key"); return err },
			"Leader":  func() error { _, err := m.Leader(ctx, "key"); return err },
			"Locks": func() error {
				for _, err := range m.Locks(ctx, "*") {
					if err != nil {
						return err
					}
				}
				return nil
			},
			"SetLimit": func() error { return permits.SetLimit(ctx, 2) },
		} {
			b.Server.SetError("WRONGPASS invalid username-password pair or user is disabled.")
			time.AfterFunc(20*time.Millisecond, func() { b.Server.SetError("") })
			require.NoError(t, ask(), name)
			time.Sleep(time.Second)
		}
		require.NoError(t, permits.SetLimit(ctx, 0))
		term.Result <- nil
		require.NoError(t, <-result)
	})
}
