package harness

import (
	"context"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// A Fate is what befalls one request.
type Fate struct {
	Before, After time.Duration // on the way to Redis, and back
	Lost          bool          // the answer
	Timeout       time.Duration // if not 0, the client gives up the connection after so long, and the request still arrives
}

// A Wire is a hook of a client: the next request of the library meets its fate.
type Wire struct {
	Next   atomic.Pointer[Fate]
	broken atomic.Bool // for releases
}

func NewWire(b *Bubble) *Wire {
	w := new(Wire)
	b.AddHook(PipelineHook(w.pass))
	return w
}

func (w *Wire) pass(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	if IsGreeting(cmds) {
		return next(ctx, cmds)
	}
	if w.broken.Load() && slices.ContainsFunc(cmds, IsRelease) {
		AsIfWritten(cmds)
		time.Sleep(3 * time.Second) // the client's time-out
		return FailAll(cmds, io.ErrUnexpectedEOF)
	}
	f := w.Next.Swap(nil)
	if f == nil {
		return next(ctx, cmds)
	}
	return f.Befall(ctx, cmds, next)
}

// Befall passes on a request that meets the fate.
func (f *Fate) Befall(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	AsIfWritten(cmds)
	if f.Timeout > 0 {
		var written []redis.Cmder
		for _, cmd := range cmds {
			written = append(written, redis.NewCmd(ctx, slices.Clone(cmd.Args())...))
		}
		time.AfterFunc(f.Before, func() { _ = next(context.Background(), written) })
		time.Sleep(f.Timeout)
		return FailAll(cmds, os.ErrDeadlineExceeded)
	}
	time.Sleep(f.Before)
	err := next(ctx, cmds)
	time.Sleep(f.After)
	if f.Lost {
		for _, cmd := range cmds {
			cmd.(interface{ SetVal(any) }).SetVal(nil)
			cmd.SetErr(io.ErrUnexpectedEOF)
		}
		return io.ErrUnexpectedEOF
	}
	return err
}

// Lateness is how late a late request is: later than the manager takes a connection for silent, and within the
// client's time-out.
const Lateness = 2 * time.Second

// BreakReleases has no release get to Redis for a while: its connection breaks.
func (w *Wire) BreakReleases(d time.Duration) {
	w.broken.Store(true)
	time.AfterFunc(d, func() { w.broken.Store(false) })
}
