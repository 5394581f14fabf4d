package redislockui_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	redislockui "github.com/redislock/redislock/ui"
)

// A service shows its locks beside its own pages.
func Example() {
	page, err := redislockui.New(redislockui.WithTitle("orders, production"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer page.Close()
	client := redis.NewClient(&redis.Options{Addr: "localhost:6379"})
	manager, err := redislock.NewLockManager(client, redislock.WithPrefix("orders:prod:"), redislock.WithObserver(page))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer manager.Close()
	mux := http.NewServeMux()
	mux.Handle("/locks/", page) // behind whatever tells who may see it

	answer := httptest.NewRecorder()
	mux.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/locks/", nil))
	fmt.Println(answer.Code, answer.Header().Get("Content-Type"))
	// Output: 200 text/html; charset=utf-8
}
