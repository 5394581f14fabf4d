package fiberlock_test

import (
	"fmt"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/idempotency"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	fiberlock "github.com/redislock/redislock/adapters/fiber"
)

func Example() {
	server, err := miniredis.Run() // a Redis in this process; a service has a real one
	if err != nil {
		panic(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	locks, err := redislock.NewLockManager(client, redislock.WithPrefix("shop:prod:locks:"))
	if err != nil {
		panic(err)
	}
	defer locks.Close()

	s := &shop{work: func() {}}
	app := fiber.New()
	// A service adds its login here, which sets the local "user".
	app.Use(idempotency.New(idempotency.Config{
		Lock:    fiberlock.New(locks, 30*time.Second),
		Storage: &s.answers, // in a service github.com/gofiber/storage/redis, say
		KeyScope: func(c fiber.Ctx) string {
			return fmt.Sprintf("%q %q %s %s", locks.Prefix(), fiber.Locals[string](c, "user"), c.Method(), c.Path())
		},
	}))
	app.Post("/orders", func(c fiber.Ctx) error { return c.SendString("thank you for your order") })
	fmt.Println("handlers:", app.HandlersCount() > 0)
	// Output: handlers: true
}
