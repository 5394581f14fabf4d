package base

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"
)

// A Base is what all parts of one manager share.
type Base struct {
	Log *slog.Logger
	ID  string // names the manager in queues and channels; it contains no ":"

	Running    sync.WaitGroup  // the goroutines that Close waits for
	Quit       context.Context // ends when the goroutines in Running must stop
	CancelQuit func()
	CloseDone  chan struct{} // closed when Close is done

	Serving       context.Context // ends when Shutdown or Close is called
	CancelServing func()

	Mu        Monitor // guards the fields below, and the state of the whole manager
	phase     Phase
	CloseErr  error // what Close returns
	ClientErr error // set if the Redis client was closed before the manager

	// SendRemaining is nil until Close has stopped the sender goroutines. From then on, code that submits a request
	// must call SendRemaining after releasing the mutex.
	SendRemaining func()

	logged map[string]bool // the topics that IsFirstTime has seen
	awake  wakefulness
	alerts alerts
	logs   logQueue
}

// Init prepares an empty Base. With a nil log, all records except alerts are discarded.
func (b *Base) Init(log *slog.Logger) error {
	id, err := uuid.NewRandomFromReader(rand.Reader) // a program may have seeded the default source of uuid
	if err != nil {
		return fmt.Errorf("no random id: %w", err)
	}
	// Owner values begin with the id, which is short because Redis is faster with strings of up to 44 bytes.
	b.ID = base64.RawURLEncoding.EncodeToString(id[:12])
	b.Log = slog.New(slog.DiscardHandler)
	if log != nil {
		b.Log = b.logger(log)
	}
	b.alerts.log = log
	b.Quit, b.CancelQuit = context.WithCancel(context.Background())
	b.Serving, b.CancelServing = context.WithCancel(context.Background())
	b.CloseDone = make(chan struct{})
	b.logged = make(map[string]bool)
	return nil
}

// IsFirstTime reports whether this is the first call for a topic, so that a message is logged only once.
func (b *Base) IsFirstTime(topic string) bool {
	b.Mu.AssertHeld()
	first := !b.logged[topic]
	b.logged[topic] = true
	return first
}

// Warn logs a warning at the next UnlockAndRun.
func (b *Base) Warn(text string, args ...any) { b.LogLater(slog.LevelWarn, text, args) }

// LogLater logs a record at the next UnlockAndRun.
func (b *Base) LogLater(level slog.Level, text string, args []any) {
	b.Mu.Later(func() { b.Log.Log(context.Background(), level, "redislock: "+text, args...) })
}

// IsCloseDone reports whether Close has finished.
func (b *Base) IsCloseDone() bool { return IsClosed(b.CloseDone) }

// RunWithin calls f in a new goroutine, and reports whether f returned before ctx ended.
func RunWithin(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// IsClosed reports whether c, a channel on which nothing is sent, is closed.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// InBackground runs f in a goroutine that Close waits for. It does nothing once Close has begun. f must return when
// Quit ends.
func (b *Base) InBackground(f func()) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	if !b.Closing() {
		b.Running.Go(f)
	}
}

// UnlockMuAndSend calls UnlockAndRun, and then SendRemaining if Close has stopped the sender goroutines. It waits for SendRemaining
// until ctx ends or the timeout has passed.
func (b *Base) UnlockMuAndSend(ctx context.Context, timeout time.Duration) {
	sendRemaining := b.SendRemaining
	b.Mu.UnlockAndRun()
	if sendRemaining != nil {
		bounded, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		RunWithin(bounded, sendRemaining)
	}
}

// CloseTimeout is the longest time that Close takes.
const CloseTimeout = 1900 * time.Millisecond
