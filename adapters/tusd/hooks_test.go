package tusdlock_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/handler"

	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/redislocktest"
)

// The client leaves just before the store has written the last byte. tusd ends the context of the hooks 10 s later.
func TestHookKeepsItsTimeAfterALoss(t *testing.T) {
	down, nothing := (*redislocktest.Manager).Down, func(*redislocktest.Manager) {}
	silent := func(locks *redislocktest.Manager) { locks.Slow(time.Hour) }
	for name, c := range map[string]struct{ afterLoss, atFinish func(*redislocktest.Manager) }{
		"Redis is down":                   {down, nothing},
		"Redis is silent":                 {silent, nothing},
		"Redis is silent for the release": {nothing, silent},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				client, leave := context.WithCancel(t.Context())
				defer leave()
				url, id := newInstance(t, locks.LockManager, dir).create(t)
				composer := handler.NewStoreComposer()
				withStore(dir, func(u handler.Upload) handler.Upload {
					return slowUpload{
						Upload: u,
						afterWrite: func() {
							locks.Lose("tusd:" + id)
							time.Sleep(5 * time.Second)
							c.afterLoss(locks)
							leave()
							time.Sleep(time.Second)
						},
						finish: func() { c.atFinish(locks) },
					}
				})(composer)
				tusdlock.New(locks.LockManager).UseIn(composer)
				var hooks []error
				tusd, err := serveWith(composer, func(config *handler.Config) {
					config.PreFinishResponseCallback = func(e handler.HookEvent) (handler.HTTPResponse, error) {
						hooks = append(hooks, e.Context.Err())
						return handler.HTTPResponse{}, nil
					}
				})
				require.NoError(t, err)
				instance{tusd}.serve(patch(url, "0", strings.NewReader("helloworld")).WithContext(client))
				require.Equal(t, []error{nil}, hooks)
				time.Sleep(time.Minute) // for tusd's goroutines, which outlast their requests
			})
		})
	}
}
