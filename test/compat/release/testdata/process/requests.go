//go:build !format0

package main

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/adapters/idempotency"
)

func init() { modes["requests"] = requests }

// requests NAME PREFIX CALLER reads idempotency keys, one on each line, sends a request with each, and prints the response.
// The handler prints "runs", and responds with NAME when it has read another line.
func requests(args []string) {
	name, prefix, caller := args[0], args[1], args[2]
	in := bufio.NewScanner(os.Stdin)
	locks := must(redislock.NewLockManager(client, redislock.WithPrefix(prefix)))
	once := must(idempotency.New(idempotency.Config{Locks: locks, Redis: client, Caller: func(*http.Request) string { return caller }, Wait: lease}))
	handler := once(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("runs")
		in.Scan()
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, "order of ", name)
	}))
	for in.Scan() {
		request, response := httptest.NewRequest(http.MethodPost, "/orders", strings.NewReader("tea")), httptest.NewRecorder()
		request.Header.Set("Idempotency-Key", in.Text())
		request.Header.Set("Authorization", "Bearer token")
		handler.ServeHTTP(response, request)
		fmt.Println(response.Code, response.Body)
	}
	check(locks.Close())
}
