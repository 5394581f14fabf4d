package notify

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/protocol"
)

// A manager that has a line cannot wait on a server without SUBSCRIBE. It says so soon after its first lock, rather than
// at the first contention.

// trySubscribeAfter spares the question to programs that end at once, and to managers that subscribe anyway.
const subscribeTestDelay = 5 * time.Second

// A proxiedBackend needs SUBSCRIBE for its line.
type subscribingBackend interface {
	// LacksSubscribe is told that the server does not know the command.
	OnSubscribeUnsupported()
}

func (nt *Notifier) scheduleSubscribeTest() {
	if n := &nt.notices; n.subscribeTestTimer == nil && n.listeners == nil && !n.muted && nt.Opts.Poll == 0 && len(nt.sources) == 1 {
		n.subscribeTestTimer = nt.Mu.After(subscribeTestDelay, nt.testSubscribe)
	}
}

// testSubscribe sends SUBSCRIBE without a channel, which a server that knows it refuses for that reason.
func (nt *Notifier) testSubscribe() {
	if nt.notices.listeners == nil {
		nt.Inspector.Runners()[0].Send(&inspect.Call{Args: []any{"SUBSCRIBE"}, Done: func(_ any, err error) {
			nt.Mu.Later(func() { nt.reportIfNoSubscribe(err) })
		}})
	}
}

// reportIfNoSubscribe reports whether an error shows that the line cannot work, and then says so. It is called without the
// mutex.
func (nt *Notifier) reportIfNoSubscribe(err error) bool {
	be, needs := nt.backend.(subscribingBackend)
	if !needs || !protocol.IsUnknownCommand(err, "subscribe") {
		return false
	}
	nt.Mu.Lock()
	be.OnSubscribeUnsupported()
	nt.Mu.Unlock()
	nt.Alert(slog.LevelWarn, "", "this server has no SUBSCRIBE, so callers cannot wait in line: use WithPolling", "cause", err)
	return true
}
