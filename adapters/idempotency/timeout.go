package idempotency

import "runtime"

// timeoutInside is a message for the log, about this race: an http.TimeoutHandler inside the middleware responds with
// 503 and returns; the middleware frees the key; the client resends the request; the handler runs a second time, maybe
// beside its first run.
//
// The middleware cannot prevent that. TimeoutHandler tells nobody when the handler ends, and discards its response. To
// store the 503 instead would refuse every retry of a request whose handler has given up without doing the work.
const timeoutInside = "idempotency: status 503 from an http.TimeoutHandler inside the middleware frees the key " +
	"even if the handler still runs, so a retry can repeat its work; put the timeout outside the middleware"

// calledByTimeoutHandler reports whether an http.TimeoutHandler is among the callers. One outside the middleware is not:
// it runs its handler in another goroutine.
func calledByTimeoutHandler() bool {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		frame, more := frames.Next()
		if frame.Function == "net/http.(*timeoutHandler).ServeHTTP" {
			return true
		}
		if !more {
			return false
		}
	}
}
