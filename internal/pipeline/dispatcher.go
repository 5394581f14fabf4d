package pipeline

import (
	"context"
	"sync"

	"github.com/redislock/redislock/internal/base"
)

// Limits says how much a manager sends at a time.
type Limits struct {
	Batch  int // maximum requests per batch, not counting those that go first
	FanOut int // to how many servers each call sends a request; 0 means one

	// Blocking says that requests which do not go first may block at the server. They then have batches, and places in
	// flight, of their own.
	Blocking bool
}

// A Dispatcher holds the state of sending that a manager's servers share. Callers of its methods hold the mutex, but
// for Join.
type Dispatcher struct {
	mu     *base.Monitor
	limits Limits
	drain  func()

	ctx     context.Context // of all batches
	cancel  func()          // ends ctx
	phase   phase
	batches uint64
	flushes sync.WaitGroup
}

// A phase says who sends. It never goes back.
type phase uint8

const (
	sending   phase = iota // goroutines send in the background
	suspended              // nobody: see Still
	closed                 // Server.Drain alone
	drained                // whoever submits a request has to call drain
)

// Init prepares a dispatcher. drain sends the remaining requests of all servers; it is called without the mutex, after
// Drained was called.
func (d *Dispatcher) Init(mu *base.Monitor, limits Limits, drain func()) {
	d.mu, d.limits, d.drain = mu, limits, drain
	d.ctx, d.cancel = context.WithCancel(context.Background())
}

// Suspend stops all sending, so that a test can take the pending requests.
func (d *Dispatcher) Suspend() { d.phase = max(d.phase, suspended) }

// Close stops all sending, except by Server.Drain.
func (d *Dispatcher) Close() { d.phase = max(d.phase, closed) }

func (d *Dispatcher) isClosed() bool { return d.phase >= closed }

// MarkDrained records, after Close, that the remaining requests have been sent.
func (d *Dispatcher) MarkDrained() { d.phase = drained }

// CancelConnects ends the wait for a connection of the batches in flight. Later ones, which follow from late replies, may wait.
func (d *Dispatcher) CancelConnects() {
	d.cancel()
	d.ctx = context.Background()
}

// Join waits until no goroutine sends any more. The caller has closed all servers.
func (d *Dispatcher) Join() { d.flushes.Wait() }
