package s3test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/handler"

	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/redislocktest"
)

// Redis fails during the last write, so the lock is lost 9 s later. tusd ends the context of the hooks 10 s after the client has left.
func TestS3HookKeepsItsTimeAfterALoss(t *testing.T) {
	for outage, fail := range map[string]func(*redislocktest.Manager){
		"down":   (*redislocktest.Manager).Down,
		"silent": func(locks *redislocktest.Manager) { locks.Slow(time.Hour) },
	} {
		for name, c := range map[string]struct {
			write  network
			leaves time.Duration
		}{
			"the write succeeds":     {unstoppable(12 * time.Second), 11 * time.Second},
			"the write arrives late": {landsLate(time.Second), 15 * time.Second},
		} {
			t.Run(outage+", "+name, func(t *testing.T) {
				withS3Upload(t, func(u *s3Upload) {
					u.send(u.healthy, u.patch(0, 150))
					composer := handler.NewStoreComposer()
					newS3Store(u, u.bucket, fine.at("write", 1, c.write)).UseIn(composer)
					tusdlock.New(u.locks.LockManager).UseIn(composer)
					var hooks []error
					hook := func(e handler.HookEvent) (handler.HTTPResponse, error) {
						hooks = append(hooks, e.Context.Err())
						return handler.HTTPResponse{}, nil
					}
					tusd, err := handler.NewHandler(handler.Config{StoreComposer: composer, PreFinishResponseCallback: hook, Logger: quiet})
					require.NoError(u, err)
					client, leave := context.WithTimeout(u.Context(), c.leaves)
					defer leave()
					time.AfterFunc(time.Second, func() { fail(u.locks) })
					instance{http.StripPrefix("/files/", tusd)}.serve(u.patch(150, 160).WithContext(client))
					u.requireFinished()
					require.Equal(u, []error{nil}, hooks)
				})
			})
		}
	}
}
