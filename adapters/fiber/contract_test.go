package fiberlock_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/idempotency"

	fiberlock "github.com/redislock/redislock/adapters/fiber"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is a request, and the rival gets its retry. The storage does not share the faults of the locks' Redis.
func TestContract(t *testing.T) {
	transcript(t)
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease:   30 * time.Second,
		Key:     "idempotency:lock:*",
		Retried: true,
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			answers := new(memory)
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				app := fiber.New()
				app.Use(idempotency.New(idempotency.Config{Lock: fiberlock.New(in.Locks, 30*time.Second), Storage: answers}))
				app.Post("/orders", func(c fiber.Ctx) error { return in.Work(c.Context()) })
				return func() bool {
					status, _ := send(t, app)
					return status == http.StatusOK
				}
			}}
		},
		Exceptions: []adaptertest.Exception{
			adaptertest.NoContext("fiber gives its Locker only the key, so the handler cannot be told of a loss"),
			{
				Rule:   adaptertest.RuleB,
				When:   func(c adaptertest.Cell) bool { return c.Rival && c.LosesLock() },
				Reason: "after a loss, a retry at another instance runs beside the handler, as it does with fiber's own Locker",
			},
		},
	})
}
