package base

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestManyManagersAreReportedOnce(t *testing.T) {
	closes := func(b *Base) { b.AdvanceTo(Closed); b.MarkAsleep(); b.MarkAwake() }
	for name, c := range map[string]struct {
		then     func(*Base)
		warnings int
	}{
		"they stay awake": {func(*Base) {}, 1},
		"they rest":       {(*Base).MarkAsleep, 0},
		"they are closed": {closes, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				awakeManagers.count.Store(0)
				awakeManagers.warned.Store(false)
				var log strings.Builder
				for range 3 * manyManagers {
					b := new(Base)
					require.NoError(t, b.Init(slog.New(slog.NewTextHandler(&log, nil))))
					b.Mu.Lock()
					b.MarkAwake()
					b.MarkAwake()
					c.then(b)
					b.Mu.UnlockAndRun()
				}
				synctest.Wait()
				require.Equal(t, c.warnings, strings.Count(log.String(), "many managers"))
			})
		})
	}
}
