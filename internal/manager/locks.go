package manager

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
	"github.com/redislock/redislock/internal/verdict"
)

const (
	// scanCount is how many keys a server examines in one SCAN, which takes less than a millisecond.
	scanCount = 1000

	// maxValueLen is how much of a value is read to decide whether it is an owner value.
	maxValueLen = 128

	// awayTimeout is how long a scan waits for one of several servers that has just been unavailable. A page
	// scans again and again, and a dead server would make the locks of the others stale each time.
	awayTimeout = time.Second

	// awayMemory is how long that lasts. A far server may be back, and need more time.
	awayMemory = time.Minute
)

// Locks yields, in no order, the taken keys that match the pattern after the manager's prefix.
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

func (w *listing) scanAll(pattern string) {
	servers, err := w.masters()
	if err != nil {
		w.fail("", err)
		return
	}
	for i, client := range servers {
		sender := calls.NewSender(&w.m.Base, client, nil)
		for cursor, first := "0", true; first || cursor != "0"; first = false {
			page, err := w.scan(sender, cursor, pattern, w.timeoutFor(i))
			if err != nil && len(servers) > 1 && verdict.BlamesRedis(err) {
				w.m.away.LoadOrStore(i, time.Now())
			} else {
				w.m.away.Delete(i)
			}
			if err != nil {
				if !w.fail("", w.m.errors.Scan(i+1, len(servers), w.m.quorum, withAddress(err, client))) {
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

// withAddress adds a server's address to an error that lacks it, as that of a silent server does.
func withAddress(err error, client redis.UniversalClient) error {
	c, ok := client.(interface{ Options() *redis.Options })
	if !ok || goredis.IsSentinel(c.Options()) || strings.Contains(err.Error(), c.Options().Addr) {
		return err
	}
	return fmt.Errorf("%w (%s)", err, c.Options().Addr)
}

// timeoutFor returns how long a step waits for the server with that index.
func (w *listing) timeoutFor(i int) time.Duration {
	if since, away := w.m.away.Load(i); away && time.Since(since.(time.Time)) < awayMemory {
		return awayTimeout
	}
	w.m.away.Delete(i)
	return calls.DefaultTimeout
}

// masters returns the clients of the servers to scan.
func (w *listing) masters() ([]redis.UniversalClient, error) {
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	defer context.AfterFunc(w.m.Quit, cancel)()
	servers, err := pipeline.Within(ctx, calls.DefaultTimeout, w.m.backend.Masters)
	if w.m.Quit.Err() != nil {
		return nil, errs.ErrClosed
	}
	return servers, err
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
	next string   // the next cursor; "0" at the end
}

// scan reads one page of a server's keys.
func (w *listing) scan(sender *calls.Sender, cursor, pattern string, timeout time.Duration) (page scanPage, err error) {
	began := time.Now()
	call := func(args ...any) *calls.Call {
		return &calls.Call{Args: args, Waiter: calls.Caller, Began: began, Timeout: timeout}
	}
	reply, err := sender.Do(w.ctx, call("scan", cursor, "match", pattern, "count", scanCount, "type", "string"))
	if protocol.MayBeProxyError(err) { // a proxy may not know TYPE
		reply, err = sender.Do(w.ctx, call("scan", cursor, "match", pattern, "count", scanCount))
	}
	if err != nil {
		return page, err
	}
	parts, _ := reply.([]any)
	if len(parts) != 2 {
		return page, errors.New("unexpected reply to SCAN")
	}
	page.next = fmt.Sprint(parts[0])
	found, _ := parts[1].([]any)
	var keys []string
	var reads []*calls.Call
	for _, name := range found {
		if key, _ := name.(string); !strings.HasPrefix(key, protocol.Reserved) {
			keys, reads = append(keys, key), append(reads, call("getrange", key, 0, maxValueLen))
		}
	}
	values, err := sender.DoAll(w.ctx, reads)
	for i, v := range values {
		switch value, _ := v.Reply.(string); {
		case server.IsClusterError(v.Err), isLockValue(value): // a key that has moved is inspected at its new server
			page.keys = append(page.keys, keys[i])
		case protocol.IsForbidden(v.Err, "getrange"), !protocol.Classify(v.Err).Settled():
			return scanPage{}, v.Err
		}
	}
	return page, err
}

// isLockValue reports whether this library made the value of a key: an owner value, a challenge, the id of a phase of
// sharers, or the value of a key that is in a minimum hold or was broken. An application's own data may have the same
// prefix, so the whole value is checked.
func isLockValue(value string) bool {
	switch s := (protocol.LockState{Holder: value}); {
	case s.IsShared():
		return isLockValue(strings.SplitN(value, ".", 3)[2])
	case s.IsPlaceholder():
		_, rest, _ := strings.Cut(value, ".")
		return ownvalue.IsMinHold(value) || isLockValue(rest)
	}
	_, ok := ownvalue.ManagerOf(value)
	return ok
}

// escapeGlob returns a pattern that matches the text, and nothing else.
func escapeGlob(text string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "]", `\]`).Replace(text)
}
