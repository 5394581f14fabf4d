package idempotency

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// Messages for the log.
const (
	notStored    = "idempotency: a response was not stored, so its request can be carried out again"
	notStoredYet = "idempotency: a response was not stored at once and has no lock, so its request can be carried out again " +
		"until a later attempt succeeds; Shutdown does not wait for that"
)

// maxUnlockedWait is how long a response without a lock waits to be stored. The loss suggests that Redis is away.
const maxUnlockedWait = 250 * time.Millisecond

// getScript is GET as the master executes it. A client may send a plain GET to a replica, or answer it from its cache,
// and so miss what the previous holder of the lock has just stored. It is sent in full, because EVALSHA needs SHA-1,
// which FIPS 140 mode forbids.
const getScript = `return redis.call('GET', KEYS[1])`

const namePrefix = "idempotency:answer:"

// name returns where this service stores an answer. A service is those who share locks.
func (c *Config) name(caller, spelling string) string {
	return namePrefix + digest(caller, spelling, c.Locks.Prefix())
}

// sharedName returns where earlier releases have stored answers, of any service on the Redis. It is only read.
func sharedName(caller, spelling string) string { return namePrefix + digest(caller, spelling) }

// find returns this service's answer under the first of the spellings that has one, or nil.
func (c *Config) find(ctx context.Context, caller string, spellings []string) (*answer, error) {
	var names []string
	for _, spelling := range spellings {
		names = append(names, sharedName(caller, spelling), c.name(caller, spelling))
	}
	values, err := c.get(ctx, names, func(pipe redis.Pipeliner, name string) { pipe.Eval(ctx, getScript, []string{name}) })
	if redis.HasErrorPrefix(err, "NOPERM") || redis.HasErrorPrefix(err, "unknown command") { // no scripts here
		values, err = c.get(ctx, names, func(pipe redis.Pipeliner, name string) { pipe.Do(ctx, "get", name) })
	}
	if err != nil {
		return nil, fmt.Errorf("read the stored response: %w", err)
	}
	for _, value := range values {
		a, err := decodeAnswer(value)
		if err != nil {
			return nil, fmt.Errorf("decode the stored response: %w", err)
		}
		if a.Service == "" || a.Service == digest(c.Locks.Prefix()) {
			return a, nil
		}
	}
	return nil, nil
}

// get returns the values of those names that exist, in one round trip. ask adds the *redis.Cmd for a name.
func (c *Config) get(ctx context.Context, names []string, ask func(pipe redis.Pipeliner, name string)) (values []string, err error) {
	var replies []redis.Cmder
	err = c.pastClosedConns(func() (err error) {
		pipe := c.Redis.Pipeline()
		for _, name := range names {
			ask(pipe, name)
		}
		replies, err = pipe.Exec(ctx)
		return err
	})
	if err != nil && !isMissing(err) {
		return nil, err
	}
	for _, reply := range replies {
		switch value, err := reply.(*redis.Cmd).Text(); {
		case err == nil:
			values = append(values, value)
		case !isMissing(err):
			return nil, err
		}
	}
	return values, nil
}

// pastClosedConns calls send again for as long as it may have met an idle connection that Redis or a proxy had closed.
// go-redis drops one such connection with each attempt, and may have more of them than retries.
func (c *Config) pastClosedConns(send func() error) error {
	err := send()
	if !isClosedConn(err) {
		return err
	}
	// go-redis counts the connections for pipelines apart.
	for left := c.Redis.PoolStats().IdleConns + redis.DefaultPipelinePoolSize + 1; left > 0 && isClosedConn(err); left-- {
		err = send()
	}
	return err
}

func isClosedConn(err error) bool {
	if failed := new(net.OpError); errors.As(err, &failed) {
		return failed.Op != "dial" && !failed.Timeout()
	}
	// A connection in memory, such as one of redislocktest, reports a closed pipe.
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.ErrClosedPipe)
}

// isMissing reports whether the master has replied nil. A Sentinel that does not know the master replies nil too, which
// go-redis wraps in its error.
func isMissing(err error) bool {
	return errors.Is(err, redis.Nil) && !strings.Contains(err.Error(), "all sentinels specified in configuration are unreachable")
}

// keep stores an answer. If a lost lock has led to two answers, the first one stays.
func (c *Config) keep(ctx context.Context, caller string, k key, a *answer) error {
	value, err := a.encode()
	if err != nil {
		return err
	}
	return c.pastClosedConns(func() error { return c.Redis.SetNX(ctx, c.name(caller, k.plain), value, c.Lifetime).Err() })
}

// keepUnlocked stores an answer whose lock is gone. After maxUnlockedWait it returns, and goes on in the background.
func (x *exchange) keepUnlocked(ctx context.Context, k key, a *answer) {
	forget, tried := x.remember(k, a), make(chan error, 1)
	go func() {
		defer forget()
		err := x.keep(ctx, x.caller, k, a)
		tried <- err
		x.keepTrying(ctx, k, a, err)
	}()
	var err error
	select {
	case err = <-tried:
	case <-time.After(maxUnlockedWait):
		err = fmt.Errorf("no answer from Redis within %v", maxUnlockedWait)
	}
	if err != nil { // now, because the process may exit before keepTrying gives up
		x.log.add(ctx, slog.LevelError, notStoredYet, "cause", err)
	}
}

// remember lets this instance replay an answer while it tries to store it. After an outage the lock is gone, and a retry
// can reach Redis before the next attempt does. As in Redis, the first answer stays.
func (x *exchange) remember(k key, a *answer) (forget func()) {
	name := x.name(x.caller, k.plain)
	x.pending.LoadOrStore(name, a)
	return func() { x.pending.CompareAndDelete(name, a) }
}

// lookUp returns the key's answer, which is stored or which this instance is trying to store, or nil.
func (x *exchange) lookUp(ctx context.Context, k key) (*answer, error) {
	pending, _ := x.pending.Load(x.name(x.caller, k.plain)) // first, or it could be stored and forgotten between the two looks
	a, err := x.find(ctx, x.caller, k.sought())
	if a == nil {
		a, _ = pending.(*answer)
	}
	return a, err
}

// keepTrying stores an answer if keep has failed with err. It gives up after a minute.
func (x *exchange) keepTrying(ctx context.Context, k key, a *answer, err error) {
	end := time.Now().Add(time.Minute)
	for pause := 50 * time.Millisecond; err != nil; pause = min(2*pause, time.Second) {
		time.Sleep(pause)
		wasClosed := errors.Is(err, redis.ErrClosed) // once, it may mean only that a failover has closed a new connection
		if err = x.keep(ctx, x.caller, k, a); wasClosed && errors.Is(err, redis.ErrClosed) || err != nil && time.Now().After(end) {
			x.log.add(ctx, slog.LevelError, notStored, "cause", err)
			return
		}
	}
}
