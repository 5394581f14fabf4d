package manager

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

const (
	// scanCount is how many keys a server examines in one SCAN, which takes less than a millisecond.
	scanCount = 1000

	// maxValueLen is how much of a value is read to decide whether it is an owner value.
	maxValueLen = 128
)

// Locks yields, in no order, the taken keys that match the pattern after the manager's prefix. The pattern has
// the syntax of Redis's KEYS, such as "order:*".
func (m *Manager) Locks(ctx context.Context, pattern string) iter.Seq2[inspect.Info, error] {
	return func(yield func(inspect.Info, error) bool) {
		switch {
		case ctx == nil:
			yield(inspect.Info{}, m.NewError(lock.CallLocks, "", errs.Invalid("context is nil")))
		case pattern == "":
			yield(inspect.Info{}, m.NewError(lock.CallLocks, "", errs.Invalid("pattern is empty: want \"*\" for all locks")))
		case len(m.Opts.Prefix)+len(pattern) > lock.MaxKey:
			yield(inspect.Info{}, m.NewError(lock.CallLocks, "", lock.TooLongError("pattern with its prefix", len(m.Opts.Prefix)+len(pattern))))
		default:
			w := listing{m: m, ctx: ctx, yield: yield, seen: make(map[string]bool)}
			w.scanAll(escapeGlob(m.Opts.Prefix) + pattern)
		}
	}
}

// A listing is the state of one iteration over Locks.
type listing struct {
	m     *Manager
	ctx   context.Context
	yield func(inspect.Info, error) bool
	seen  map[string]bool // SCAN may return a key twice, and so may two servers while its slot migrates
}

// scanAll scans every server for keys that match the pattern.
func (w *listing) scanAll(pattern string) {
	policy := pipeline.Policy{Timeout: pipeline.CallTimeout, JoinedBy: &w.m.Base}
	servers, err := pipeline.Call(w.ctx, policy, w.m.backend.Masters)
	if err != nil {
		w.fail("", err)
		return
	}
	for i, server := range servers {
		policy.Resend, policy.RetryTransientFor = server, notify.InspectTimeout
		for cursor, first := uint64(0), true; first || cursor != 0; first = false {
			page, err := pipeline.Call(w.ctx, policy, func(ctx context.Context) (scanPage, error) { return scan(ctx, server, cursor, pattern) })
			if err != nil {
				if !w.fail("", fmt.Errorf("server %d of %d: %w", i+1, len(servers), err)) {
					return
				}
				break
			}
			if !w.yieldLocks(page.keys) {
				return
			}
			cursor = page.next
		}
	}
}

// yieldLocks yields the keys that are taken and were not yielded before. It reports whether to continue.
func (w *listing) yieldLocks(keys []string) bool {
	keys = slices.DeleteFunc(keys, func(key string) bool {
		again := w.seen[key]
		w.seen[key] = true
		return again
	})
	type failure struct {
		key string
		err error
	}
	failed := make(map[string][]failure) // by message: all keys of an unresponsive server have the same error
	for i, a := range w.m.inspect(w.ctx, false, keys...) {
		if a.err != nil {
			failed[a.err.Error()] = append(failed[a.err.Error()], failure{keys[i], a.err})
		} else if isLock(a.info) && !w.yield(a.info, nil) {
			return false
		}
	}
	for _, alike := range failed {
		key, err := alike[0].key, alike[0].err
		if len(alike) > 1 {
			key, err = "", fmt.Errorf("%d keys: %w", len(alike), err)
		}
		if !w.fail(key, err) {
			return false
		}
	}
	return true
}

// isLock reports whether a key is taken under a value that this library has made.
func isLock(info inspect.Info) bool {
	return !info.Free && (len(info.Holders) == 0 || !info.Holders[0].Foreign)
}

// fail yields an error, and reports whether to continue. The listing ends if every later step would fail too.
func (w *listing) fail(key string, err error) bool {
	return w.yield(inspect.Info{}, w.m.NewError(lock.CallLocks, key, err)) && w.ctx.Err() == nil && !errors.Is(err, errs.ErrClosed)
}

// A scanPage is the result of one SCAN.
type scanPage struct {
	keys []string // the keys that may be locks
	next uint64   // the next cursor; 0 at the end
}

func scan(ctx context.Context, server redis.UniversalClient, cursor uint64, pattern string) (page scanPage, err error) {
	server = pipeline.WithTimeout(server, pipeline.ReplyTimeout, 0)
	keys, next, err := server.ScanType(ctx, cursor, pattern, scanCount, "string").Result()
	if protocol.MayBeProxyError(err) { // a proxy may not know TYPE
		keys, next, err = server.Scan(ctx, cursor, pattern, scanCount).Result()
	}
	if err != nil {
		return page, protocol.RedactArgs(err)
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return strings.HasPrefix(key, protocol.Reserved) })
	page.next = next
	if len(keys) == 0 {
		return page, nil
	}
	pipe := server.Pipeline()
	values := make([]*redis.StringCmd, len(keys))
	for i, key := range keys {
		values[i] = pipe.GetRange(ctx, key, 0, maxValueLen)
	}
	if _, err := pipe.Exec(ctx); err != nil && !protocol.IsErrorReply(err) {
		return page, err
	}
	for i, key := range keys {
		switch err := values[i].Err(); {
		case protocol.IsForbidden(err, "getrange"):
			return scanPage{}, err
		case protocol.Classify(err).Refused(), isLockValue(values[i].Val()): // a key that has moved is inspected at its new server
			page.keys = append(page.keys, key)
		}
	}
	return page, nil
}

// isLockValue reports whether this library made the value of a key: an owner value, the id of a phase of sharers, or
// the value of a key that is in a minimum hold or was broken. An application's own data may have the same prefix, so
// the whole value is checked.
func isLockValue(value string) bool {
	switch s := (protocol.LockState{Holder: value}); {
	case s.IsShared():
		return isLockValue(strings.SplitN(value, ".", 3)[2])
	case s.IsPlaceholder():
		_, rest, _ := strings.Cut(value, ".")
		return ownvalue.IsMinHold(value) || isLockValue(rest)
	}
	_, _, ok := ownvalue.Parse(value)
	return ok
}

// escapeGlob returns a pattern that matches the text, and nothing else.
func escapeGlob(text string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "]", `\]`).Replace(text)
}
