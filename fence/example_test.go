package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
)

// connect returns a client of a Redis that lives in this process.
func connect() (client *redis.Client, closeAll func()) {
	server, err := miniredis.Run()
	if err != nil {
		panic(err)
	}
	server.ClockTTL(true)
	client = redis.NewClient(&redis.Options{Addr: server.Addr()})
	return client, func() {
		client.Close()
		server.Close()
	}
}

// A holder is paused beyond its lease, and writes when it wakes.
func Example() {
	client, closeAll := connect() // in a service: redis.NewClient(…)
	defer closeAll()
	manager, err := redislock.NewLockManager(client)
	if err != nil {
		panic(err)
	}
	defer manager.Close()
	var guard fence.Guard // beside the state that it guards
	state := ""

	ctx := context.Background()
	paused, _ := manager.Acquire(ctx, "order:42", time.Second)
	<-paused.Done() // the lease has run out, and the holder does not notice

	successor, _ := manager.Acquire(ctx, "order:42", 30*time.Second)
	defer successor.Unlock()
	for _, lock := range []*redislock.Lock{successor, paused} {
		err := guard.Do(ctx, lock.Key(), lock.Token(), func() error {
			state = "paid"
			return nil
		})
		fmt.Println(state, errors.Is(err, fence.ErrStale))
	}
	// Output:
	// paid false
	// paid true
}

// A function that Do runs pays an order, in a fenced transaction.
func ExampleTransact() {
	var db *sql.DB // with the table that fence.Schema(fence.PostgreSQL) creates
	var manager *redislock.LockManager

	pay := func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "UPDATE orders SET state = 'paid' WHERE id = 42")
		return err
	}
	err := manager.Do(context.Background(), "order:42", 10*time.Second, func(ctx context.Context) error {
		return fence.Transact(ctx, db, fence.PostgreSQL, nil, pay)
	}, redislock.WithTrustedResult()) // the payment stands even if the lock is lost during the commit, or after it
	if err != nil {
		fmt.Println("not paid, unless the connection broke in the commit:", err)
	}
}

func ExampleEval() {
	client, closeAll := connect()
	defer closeAll()
	ctx := context.Background()

	const set = `return redis.call('SET', KEYS[1], ARGV[1])`
	for _, token := range []int64{34, 33} { // of lock.Token()
		_, err := fence.Eval(ctx, client, "order:42", token, set, []string{"{order:42}:state"}, "paid")
		fmt.Println(err)
	}
	// Output:
	// <nil>
	// fence: "order:42": stale fencing token 33: the highest token seen is 34
}

// A service refuses writes from clients whose lock has passed to another holder. Each client sends its lock's token.
func ExampleHandler() {
	orders := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "paid")
	})
	service := httptest.NewServer(&fence.Handler{Next: orders, Guard: new(fence.Guard)})
	defer service.Close()

	client, closeAll := connect()
	defer closeAll()
	manager, err := redislock.NewLockManager(client)
	if err != nil {
		panic(err)
	}
	defer manager.Close()

	caller := http.Client{Transport: new(fence.Transport)}
	err = manager.Do(context.Background(), "order:42", 10*time.Second, func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, "PUT", service.URL+"/orders/42", nil)
		if err != nil {
			return err
		}
		response, err := caller.Do(request)
		if err != nil {
			return err
		}
		fmt.Println(response.Status)
		return response.Body.Close()
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output: 200 OK
}
