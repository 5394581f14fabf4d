package routers

import (
	"context"
	"crypto/subtle"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
)

// protect puts recovery, a deadline, the login and once around the routes, in that order.
func protect(routes http.Handler, locks *redislock.LockManager, client redis.UniversalClient) (http.Handler, error) {
	once, err := idempotency.New(idempotency.Config{Locks: locks, Redis: client, Caller: userOf, Wait: 3 * time.Second})
	if err != nil {
		return nil, err
	}
	routes = once(routes)
	timed := http.TimeoutHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r, ok := login(r)
		if !ok {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		routes.ServeHTTP(w, r)
	}), 10*time.Second, "")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if p := recover(); p != nil {
				log.Print("panic: ", p)
				w.WriteHeader(http.StatusInternalServerError)
			}
		}()
		timed.ServeHTTP(w, r)
	}), nil
}

type userKey struct{}

// login checks the credentials, and puts the user into the request's context. Put your own check here.
func login(r *http.Request) (_ *http.Request, ok bool) {
	user, password, _ := r.BasicAuth()
	want := os.Getenv("PASSWORD_OF_" + user)
	if want == "" || subtle.ConstantTimeCompare([]byte(password), []byte(want)) != 1 {
		return r, false
	}
	return r.WithContext(context.WithValue(r.Context(), userKey{}, user)), true
}

func userOf(r *http.Request) string {
	user, _ := r.Context().Value(userKey{}).(string)
	return user
}
