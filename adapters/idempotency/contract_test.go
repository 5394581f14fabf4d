package idempotency_test

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/redislock/redislock/adapters/idempotency"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is a request, and the rival gets its retry. A handler that stops and returns nil is one that reports its
// failure inside a 200, as GraphQL does. The responses are in the locks' Redis.
func TestContract(t *testing.T) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease:    30 * time.Second,
		Key:      "idempotency:lock:*",
		Retried:  true,
		Responds: true,
		Start: func(t *testing.T, cell adaptertest.Cell) adaptertest.Service {
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				config := idempotency.Config{Locks: in.Locks, Redis: in.Redis, Caller: nobody, Logger: slog.New(slog.DiscardHandler)}
				h := behind(t, config, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if err := in.Work(r.Context()); err != nil {
						w.WriteHeader(http.StatusInternalServerError)
					} else if cell.Kind != adaptertest.WritesNothing {
						w.WriteHeader(http.StatusOK)
					}
				}))
				return func() bool { return send(h, "key", "tea").Code == http.StatusOK }
			}}
		},
		Exceptions: []adaptertest.Exception{{
			Rule: adaptertest.RuleA,
			When: func(c adaptertest.Cell) bool {
				return c.HidesStop() && (c.Has(adaptertest.Silent, adaptertest.Broken) ||
					c.Rival && c.Has(adaptertest.ForgottenBefore, adaptertest.ForgottenDuring))
			},
			Reason: "a handler must stop if its key cannot be taken again, and nothing in HTTP tells a failure inside a 200 from a success",
		}, {
			Rule: adaptertest.RuleB,
			When: func(c adaptertest.Cell) bool {
				return c.Rival && (c.Has(adaptertest.ForgottenAtEnd) || c.LosesLock() && !c.Heeds())
			},
			Reason: "a retry that finds the key free runs beside a handler that does not stop in time, as it does without the middleware",
		}},
	})
}
