package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

func main() {
	client := redis.NewClient(&redis.Options{Addr: cmp.Or(os.Getenv("REDIS_ADDR"), "localhost:6379")})
	locks, err := newLocks(client)
	if err != nil {
		log.Fatal(err)
	}
	routes := http.NewServeMux()
	routes.Handle("POST /tenants/{tenant}/jobs", runJobs(locks, job))
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "localhost:8080"))
	if err != nil {
		log.Fatal(err)
	}
	told, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	server := &http.Server{Handler: routes}
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()
	<-told.Done()

	// Let current requests finish, including those that wait for a lock.
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := errors.Join(server.Shutdown(ctx), locks.Shutdown(ctx)); err != nil {
		log.Fatal(err)
	}
}

const lockWait = 500 * time.Millisecond

// newLocks returns a manager that finds a deadlock of nested locks before lockWait is over.
func newLocks(client *redis.Client) (*redislock.LockManager, error) {
	return redislock.NewLockManager(client,
		redislock.WithPrefix("shop:prod:locks:"), // one for each service and environment
		redislock.WithLogger(slog.Default()), redislock.WithDeadlockTimeout(lockWait/4))
}

// runJobs runs one job per tenant at a time, across all instances of the service.
func runJobs(locks redislock.Doer, job func(ctx context.Context, tenant string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		tenant := r.PathValue("tenant")
		err := locks.Do(r.Context(), "tenant:"+tenant, 10*time.Second, func(ctx context.Context) error {
			err := job(ctx, tenant)                // ctx ends if the lock is lost, or the client hangs up
			return cmp.Or(err, context.Cause(ctx)) // so that nil proves a whole job under the lock
		}, redislock.WithWaitTimeout(lockWait), redislock.WithAutoRenew(5*time.Minute), redislock.WithTrustedResult())
		switch {
		case err == nil:
			w.WriteHeader(http.StatusNoContent)
		case errors.Is(err, redislock.ErrUnavailable):
			slog.Error("no lock", "tenant", tenant, "err", err)
			http.Error(w, "the job has not begun", http.StatusServiceUnavailable)
		case errors.Is(err, redislock.ErrNotAcquired):
			w.Header().Set("Retry-After", "3")
			http.Error(w, "another job of this tenant is running", http.StatusConflict)
		default:
			slog.Error("job failed", "tenant", tenant, "err", err)
			http.Error(w, "the job has failed", http.StatusInternalServerError)
		}
	}
}

// job stands in for the real work. It must return an error if it stops early.
func job(ctx context.Context, tenant string) error {
	select {
	case <-time.After(time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
