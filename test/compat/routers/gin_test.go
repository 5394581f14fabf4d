package routers

import (
	"context"
	"net/http"
	"time"

	"github.com/gin-contrib/gzip"
	"github.com/gin-gonic/gin"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
)

func newGin(locks *redislock.LockManager, client redis.UniversalClient) (*gin.Engine, error) {
	once, err := idempotency.New(idempotency.Config{Locks: locks, Redis: client, Caller: userOf, Wait: 3 * time.Second, IgnoreFlush: true})
	if err != nil {
		return nil, err
	}
	g := gin.New()
	g.Use(gin.Recovery(), gzip.Gzip(gzip.DefaultCompression), func(c *gin.Context) {
		panicked := true
		defer func() {
			if panicked { // gzip would send a 200 before Recovery runs
				c.Status(http.StatusInternalServerError)
			}
		}()
		c.Next()
		panicked = false
	})
	g.Use(func(c *gin.Context) {
		r, ok := login(c.Request)
		if !ok {
			c.AbortWithStatusJSON(http.StatusUnauthorized, gin.H{"message": "Unauthorized"})
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 10*time.Second)
		defer cancel()
		c.Request = r.WithContext(ctx)
		c.Next()
	})
	g.Use(func(c *gin.Context) {
		c.Request.Pattern = c.FullPath() // names the route in once's log
		outer := c.Writer
		defer func() { c.Writer = outer }()
		once(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			c.Request, c.Writer = r, gin.CreateTestContextOnly(w, g).Writer // Gin has no other call that wraps a writer
			c.Status(outer.Status())                                        // 404, if no route matches
			c.Next()
			if c.FullPath() == "" && c.Writer.Status() == http.StatusNotFound && !c.Writer.Written() {
				c.String(http.StatusNotFound, "404 page not found") // Gin's own text would come too late
			}
			if c.Writer.Status() != http.StatusOK { // which is also the status of a handler that gave up
				c.Writer.WriteHeaderNow()
			}
		})).ServeHTTP(outer, c.Request)
		c.Abort() // after a replay, the handler must not run
	})
	return g, nil
}
