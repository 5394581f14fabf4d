package idempotency_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
)

// userKey is where a service's login, which runs before the middleware, leaves the user.
type userKey struct{}

func Example() {
	server, err := miniredis.Run() // a Redis in this process; a service has a real one
	if err != nil {
		panic(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	locks, err := redislock.NewLockManager(client)
	if err != nil {
		panic(err)
	}
	defer locks.Close()

	once, err := idempotency.New(idempotency.Config{
		Locks:  locks,
		Redis:  client,
		Caller: func(r *http.Request) string { user, _ := r.Context().Value(userKey{}).(string); return user },
	})
	if err != nil {
		panic(err)
	}
	var orders int
	handler := once(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		orders++
		fmt.Fprintf(w, "your order has the number %d", orders)
	}))

	loggedIn := context.WithValue(context.Background(), userKey{}, "ann")
	for range 2 { // the client is not sure whether the first one arrived
		request := httptest.NewRequestWithContext(loggedIn, http.MethodPost, "/orders", nil)
		request.Header.Set("Idempotency-Key", "f1d5a3c8")
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, request)
		fmt.Println(answer.Body)
	}
	// Output:
	// your order has the number 1
	// your order has the number 1
}
