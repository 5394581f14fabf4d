package notify

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/protocol"
)

// Callers cannot wait in the queue on a server without SUBSCRIBE. The manager tests for the command soon after its first lock,
// so that the warning comes before the first contention.

// subscribeTestDelay delays the test for SUBSCRIBE, so that short-lived programs and managers that subscribe anyway skip
// it.
const subscribeTestDelay = 5 * time.Second

// A subscribingBackend is a Backend whose line needs SUBSCRIBE.
type subscribingBackend interface {
	// OnSubscribeUnsupported is called when the server does not know SUBSCRIBE.
	OnSubscribeUnsupported()
}

func (nt *Notifier) scheduleSubscribeTest() {
	needsSubscribe := nt.Opts.Poll == 0 && len(nt.sources) == 1 && !nt.notices.muted
	if n := &nt.notices; needsSubscribe && n.subscribeTestTimer == nil && n.listeners == nil {
		n.subscribeTestTimer = nt.Mu.After(subscribeTestDelay, nt.testSubscribe)
	}
}

// testSubscribe sends SUBSCRIBE without a channel. The error shows whether the server knows the command.
func (nt *Notifier) testSubscribe() {
	if nt.notices.listeners == nil {
		nt.senders[0].Send(&calls.Call{Args: []any{"SUBSCRIBE"}, Done: func(_ any, err error) {
			nt.Mu.Later(func() { nt.reportIfNoSubscribe(err) })
		}})
	}
}

// reportIfNoSubscribe reports whether err shows that the server lacks SUBSCRIBE and the backend needs it. If so, it
// informs the backend and logs a warning. It is called without the mutex.
func (nt *Notifier) reportIfNoSubscribe(err error) bool {
	be, needs := nt.backend.(subscribingBackend)
	if !needs || !protocol.IsUnknownCommand(err, "subscribe") {
		return false
	}
	nt.Mu.Lock()
	be.OnSubscribeUnsupported()
	nt.Mu.Unlock()
	nt.Alert(slog.LevelWarn, "", "this server has no SUBSCRIBE, so callers cannot wait in the queue: use WithPolling", "cause", err)
	return true
}
