package routers

import (
	"context"
	"errors"
	"time"

	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
)

func newEcho(locks *redislock.LockManager, client redis.UniversalClient) (*echo.Echo, error) {
	once, err := idempotency.New(idempotency.Config{Locks: locks, Redis: client, Caller: userOf, Wait: 3 * time.Second, IgnoreFlush: true})
	if err != nil {
		return nil, err
	}
	e := echo.New()
	e.Use(middleware.Recover(), middleware.Gzip(), middleware.ContextTimeout(10*time.Second))
	e.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error {
			r, ok := login(c.Request())
			if !ok {
				return echo.ErrUnauthorized
			}
			c.SetRequest(r)
			return next(c)
		}
	})
	e.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error {
			c.Request().Pattern = c.Path()    // names the route in once's log
			defer c.SetResponse(c.Response()) // or Recover's 500 would not reach the client
			return echo.WrapMiddleware(once)(func(c echo.Context) error {
				err := next(c)
				if errors.Is(err, context.DeadlineExceeded) { // ContextTimeout would do this too late
					err = echo.ErrServiceUnavailable.WithInternal(err)
				}
				if err != nil {
					c.Error(err) // Echo would write it after once has stored a 200
				}
				return err
			})(c)
		}
	})
	return e, nil
}
