package idempotency

import (
	"bytes"
	"compress/gzip"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"
)

// Warnings of results that may be wrong. The middleware cannot know, so it responds as usual.
const (
	emptyCaller = "idempotency: Caller is empty for a request with credentials, so a retry is refused if they have changed; " +
		"run the login before the middleware"
	emptySuccess = "idempotency: an empty 200 is stored although the handler was interrupted, so retries may confirm work " +
		"that was not done; make a handler that gives up write an error status, and not flush before"
	hiddenError = "idempotency: an error status came too late, after a flush or a write, so the response is stored as a success; " +
		"write nothing and do not flush until the work is done"
	largeResponse = "idempotency: a stored response is larger than 16 MiB, and such responses can fill Redis; " +
		"respond with a link, or serve the route outside the middleware"
	succeededUnlocked = "idempotency: a handler has succeeded without its lock, so a retry may have run beside it"
)

// largeBody is the size above which a stored body causes a warning.
const largeBody = 16 << 20

// warnIfCallerIsMissing warns if the login seems to run after Caller.
func (x *exchange) warnIfCallerIsMissing() {
	if x.caller != "" {
		return
	}
	if kind := kindOfCredentials(x.r); kind != "" {
		// Each kind has its own limit, so that the cookies of anonymous visitors do not hide a login that comes too late.
		x.warn(topic{emptyCaller, kind}, "credentials", kind)
	}
}

// warnIfDoubtful warns of a handler's final answer. hidden is an error status that came too late to count, or 0.
func (x *exchange) warnIfDoubtful(a *answer, interrupted bool, hidden int) {
	if interrupted && a.Status == http.StatusOK && a.isEmpty() {
		x.warn(topic{message: emptySuccess})
	}
	if hidden != 0 {
		x.warn(topic{message: hiddenError}, "status", a.Status, "hidden", hidden)
	}
	if len(a.Body) > largeBody {
		x.warn(topic{message: largeResponse}, "bytes", len(a.Body))
	}
}

// isEmpty reports whether the body has no content. A flush makes gzip write some bytes even then.
func (a *answer) isEmpty() bool {
	if !strings.EqualFold(a.Head.Get("Content-Encoding"), "gzip") || len(a.Body) == 0 {
		return len(a.Body) == 0
	}
	content, err := gzip.NewReader(bytes.NewReader(a.Body))
	if err != nil {
		return false
	}
	n, _ := io.CopyN(io.Discard, content, 1)
	return n == 0
}

// warn logs a warning, unless its topic had one in the last minute. It names the route by its pattern: the URL, the key
// and the caller can all be credentials.
func (x *exchange) warn(about topic, args ...any) {
	due, omitted := x.warnings.isDue(about)
	if !due {
		return
	}
	args = append(args, "method", x.r.Method, "pattern", x.r.Pattern)
	if omitted > 0 {
		args = append(args, "omitted", omitted)
	}
	x.log.add(x.r.Context(), slog.LevelWarn, about.message, args...)
}

// A topic is what has a rate limit of its own. There are only a few.
type topic struct{ message, kind string }

// A warningLimit lets one warning a minute pass for each topic.
type warningLimit struct {
	mu   sync.Mutex
	last map[topic]lastWarning
}

type lastWarning struct {
	at      time.Time
	omitted int // since then
}

// isDue reports whether to log a warning now, and if so, how many were omitted before it.
func (l *warningLimit) isDue(about topic) (due bool, omitted int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last, ok := l.last[about]
	if ok && time.Since(last.at) < time.Minute {
		l.last[about] = lastWarning{last.at, last.omitted + 1}
		return false, 0
	}
	l.last[about] = lastWarning{at: time.Now()}
	return true, last.omitted
}
