package fiberlock_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// imitation takes the place of fiber's storage for Redis, whose module requires Docker's.
const imitation = `
type imitation struct {
	fiber.Storage
	client *redis.Client
}

func (s imitation) GetWithContext(ctx context.Context, key string) ([]byte, error) {
	value, err := s.client.Get(ctx, key).Bytes()
	if err == redis.Nil {
		return nil, nil
	}
	return value, err
}

func (s imitation) SetWithContext(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	return s.client.Set(ctx, key, value, ttl).Err()
}
`

// buildReadme returns the README's program, whose handler also does work.
func buildReadme(t *testing.T, work string) *redistest.Program {
	return redistest.BuildReadme(t, "README.md",
		`storage "github.com/gofiber/storage/redis/v3"`, "", "func main()", imitation+"var stopping = make(chan bool)\nfunc main()",
		"storage.New(storage.Config{Addrs: []string{redisAddr()}})", "imitation{client: redis.NewClient(&redis.Options{Addr: redisAddr()})}",
		"<-ctx.Done()", "<-ctx.Done(); close(stopping)", "return c.SendString(", `log.Print("works"); `+work+"; return c.SendString(")
}

func TestReadmeProgramExecutesAnOrderOnce(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneOrder(t, buildReadme(t, "time.Sleep(300*time.Millisecond)"), "X-Idempotency-Key")
}

func TestReadmeProgramFinishesAnOrderOnSIGTERM(t *testing.T) {
	t.Parallel()
	program := buildReadme(t, `<-stopping; time.Sleep(300*time.Millisecond); log.Print("has worked")`)
	answered := make(chan error, 1)
	adaptertest.RequireWorkOutlastsSIGTERM(t, program, func(run *redistest.Run) {
		order, err := http.NewRequest(http.MethodPost, run.URL()+"/orders", nil)
		require.NoError(t, err)
		order.Header.Set("X-Idempotency-Key", "f1d5a3c8-3c8e-4b8e-9d3f-0a1b2c3d4e5f")
		go func() {
			response, err := http.DefaultClient.Do(order)
			if err == nil {
				err = response.Body.Close()
			}
			answered <- err
		}()
	})
	require.NoError(t, <-answered)
}
