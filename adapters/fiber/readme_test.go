package fiberlock_test

import (
	"testing"

	"github.com/redislock/redislock/internal/adaptertest"
	"github.com/redislock/redislock/internal/redistest"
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

func TestReadmeProgramExecutesAnOrderOnce(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneOrder(t, redistest.BuildReadme(t, "README.md",
		`storage "github.com/gofiber/storage/redis/v3"`, `"context"`, "func main()", imitation+"func main()",
		"storage.New(storage.Config{Addrs: []string{redisAddr()}})", "imitation{client: redis.NewClient(&redis.Options{Addr: redisAddr()})}",
		"return c.SendString(", `log.Print("works"); time.Sleep(300*time.Millisecond); return c.SendString(`), "X-Idempotency-Key")
}
