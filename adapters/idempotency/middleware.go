// Package idempotency answers a request that is resent with the same Idempotency-Key by replaying the first response,
// so that the request is not executed twice. It works across all instances of a service. See the IETF draft "The
// Idempotency-Key HTTP Header Field".
package idempotency

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// lease is how long a request that was cut short by a crash keeps others with its key out.
const lease = 30 * time.Second

// A Config configures [New].
type Config struct {
	Locks *redislock.LockManager // required; the keys of its locks begin with "idempotency:lock:"
	Redis redis.UniversalClient  // required; stores the responses under "idempotency:answer:…"

	// Caller identifies the sender of a request, for example by the ID of the logged-in user. It must return the same
	// value when the request is resent. Callers never get the response to another caller's request, even if they know
	// or guess the key. Caller is required.
	Caller func(*http.Request) string

	Lifetime time.Duration // how long a response is stored; default 24 h
	Wait     time.Duration // how long to wait for a running request with the same key; default 30 s
	MaxBody  int64         // largest body of a request with a key, in bytes; default 1 MiB
}

// New returns a middleware for all handlers of requests that change something.
//
// Requests with the same key are executed one at a time; the others wait and get the same response. A response is
// stored before it is sent, unless its status is 429, or 500 and above, after which the client may retry with the same
// key. A running request is completed even if its client disconnects, because that is when clients resend it: the
// handler's context ends only when the lock is lost.
//
// The middleware itself responds with 400 if the body cannot be read, 409 if a request with the same key is still
// running after Wait, 413 if the body is too large, 422 if the key belongs to a different request, and 503 if Redis
// cannot be reached. In these cases the handler is not called. Requests without a key, or with a method that changes
// nothing, pass through unchanged.
//
// The handler's response is sent when it is complete; it cannot be flushed earlier.
func New(c Config) (func(http.Handler) http.Handler, error) {
	if c.Locks == nil || c.Redis == nil || c.Caller == nil {
		return nil, fmt.Errorf("%w: Locks, Redis and Caller are required", redislock.ErrInvalidArgument)
	}
	if c.Lifetime < 0 || c.Wait < 0 || c.MaxBody < 0 {
		return nil, fmt.Errorf("%w: Lifetime %v, Wait %v and MaxBody %d may not be negative", redislock.ErrInvalidArgument, c.Lifetime, c.Wait, c.MaxBody)
	}
	if c.Lifetime == 0 {
		c.Lifetime = 24 * time.Hour
	}
	if c.Wait == 0 {
		c.Wait = 30 * time.Second
	}
	if c.MaxBody == 0 {
		c.MaxBody = 1 << 20
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { c.serve(w, r, next) })
	}, nil
}

func (c *Config) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	key := r.Header.Get("Idempotency-Key")
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		key = ""
	}
	if key == "" {
		next.ServeHTTP(w, r)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, c.MaxBody))
	if err != nil {
		status := http.StatusBadRequest
		if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
			status = http.StatusRequestEntityTooLarge
		}
		http.Error(w, "read the body: "+err.Error(), status)
		return
	}
	name := digest(c.Caller(r), key)
	request := digest(r.Method, r.URL.RequestURI(), string(body))
	if c.replay(w, r, name, request) {
		return
	}

	lock, err := c.Locks.Acquire(r.Context(), "idempotency:lock:"+name, lease,
		redislock.WithAutoRenew(redislock.UntilUnlock), redislock.WithWaitTimeout(c.Wait))
	if _, taken := errors.AsType[*redislock.HeldError](err); taken {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "a request with this Idempotency-Key is under way", http.StatusConflict)
		return
	}
	if err != nil {
		unavailable(w)
		return
	}
	defer lock.Unlock() // also after a panic
	if c.replay(w, r, name, request) {
		return
	}
	ctx, cancel := lock.Context(context.WithoutCancel(r.Context()))
	defer cancel()
	r = r.WithContext(ctx)
	r.Body = io.NopCloser(bytes.NewReader(body))
	a := answer{Request: request, Head: make(http.Header)}
	next.ServeHTTP(&a, r)
	if a.Status == 0 {
		a.Status = http.StatusOK
	}
	if a.final() && lock.Err() == nil {
		// The client should get the response even if Redis fails to store it.
		_ = c.keep(context.WithoutCancel(ctx), name, &a)
	}
	a.send(w)
}

// replay responds to a request if its outcome is stored, or if Redis cannot say whether it is.
func (c *Config) replay(w http.ResponseWriter, r *http.Request, name, request string) (answered bool) {
	a, err := c.find(r.Context(), name)
	switch {
	case errors.Is(err, redis.Nil):
		return false
	case err != nil:
		unavailable(w)
	case a.Request != request:
		http.Error(w, "this Idempotency-Key belongs to a different request", http.StatusUnprocessableEntity)
	default:
		w.Header().Set("Idempotent-Replayed", "true")
		a.send(w)
	}
	return true
}

func unavailable(w http.ResponseWriter) {
	w.Header().Set("Retry-After", "1")
	http.Error(w, "cannot tell whether this request was carried out before", http.StatusServiceUnavailable)
}

// digest hashes the parts into a name of fixed length. Each part is prefixed with its length, so different parts give
// different names.
func digest(parts ...string) string {
	hash := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(hash, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(hash.Sum(nil))
}
