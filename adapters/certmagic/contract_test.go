package certmagiclock_test

import (
	"context"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"

	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is a certificate, which the authority takes long to issue.
func TestContract(t *testing.T) {
	adaptertest.DefaultTranscript(t)
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease: 30 * time.Second,
		Key:   key,
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			files := &certmagic.FileStorage{Path: t.TempDir()}
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				issuer := &authority{meanwhile: func(ctx context.Context, _ int32) error { return in.Work(ctx) }}
				config := instance(t, certmagiclock.Wrap(files, in.Locks), issuer)
				return func() bool { return config.ObtainCertAsync(t.Context(), domain) == nil }
			}}
		},
		Exceptions: []adaptertest.Exception{
			adaptertest.NoContext("CertMagic takes no context from its Locker, so an attempt cannot be told of a loss"),
			{
				Rule: adaptertest.RuleB,
				When: func(c adaptertest.Cell) bool {
					return c.Rival && c.LosesLock() && !c.Has(adaptertest.ForgottenBefore) // an attempt begins by confirming the lock
				},
				Reason: "after a loss, another instance obtains the certificate beside an attempt that cannot be stopped",
			},
		},
	})
}
