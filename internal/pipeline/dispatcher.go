package pipeline

import (
	"context"
	"sync"

	"github.com/redislock/redislock/internal/base"
)

// Limits says how much a manager sends at a time.
type Limits struct {
	Batch  int // maximum number of ordinary requests in a batch
	FanOut int // to how many servers each call sends a request; 0 means one

	// Blocking says that ordinary requests may block at the server. They are then batched and limited separately from
	// priority requests.
	Blocking bool

	// Serial says that only one batch is in flight, unless it stalls, so that requests are executed in order.
	Serial bool
}

// minInFlight returns how many batches may always be in flight.
func (l Limits) minInFlight() int {
	if l.Serial {
		return 1
	}
	return minInFlight
}

// A Dispatcher holds the sending state that a manager's servers share. Callers of its methods hold the mutex, except for
// Join.
type Dispatcher struct {
	mu     *base.Monitor
	limits Limits
	drain  func() // nil for calls: see InitForCalls

	ctx     context.Context // the context of all batches
	cancel  func()          // ends ctx
	phase   phase
	resting bool // see Rest
	batches uint64
	flushes *sync.WaitGroup // the sending goroutines
}

// A phase says who sends requests. A Dispatcher's phase only advances.
type phase uint8

const (
	phaseSending   phase = iota // goroutines send in the background
	phaseSuspended              // nothing is sent: see Suspend
	phaseClosed                 // only Server.Drain sends
	phaseDrained                // the last requests were sent; whoever submits another has to call drain
)

// Init prepares a dispatcher. drain sends the remaining requests of all servers; it is called without the mutex, after
// MarkDrained.
func (d *Dispatcher) Init(mu *base.Monitor, limits Limits, drain func()) {
	d.mu, d.limits, d.drain, d.flushes = mu, limits, drain, new(sync.WaitGroup)
	d.ctx, d.cancel = context.WithCancel(context.Background())
}

// InitForCalls prepares a dispatcher that needs no Close: its goroutines end as soon as nothing is left to send, and
// are among those that the manager waits for. Its batches wait for a connection until ctx ends.
func (d *Dispatcher) InitForCalls(ctx context.Context, b *base.Base, limits Limits) {
	d.mu, d.limits, d.flushes, d.ctx, d.resting = &b.Mu, limits, &b.Running, ctx, true
}

// keepsSenders reports whether idle sending goroutines may wait for more work.
func (d *Dispatcher) keepsSenders() bool { return !d.resting && !d.isClosed() }

// Rest makes each sending goroutine end as soon as nothing is left to send, until Wake. See also Server.Rest.
func (d *Dispatcher) Rest() { d.resting = true }

// Wake lets idle sending goroutines wait for more work.
func (d *Dispatcher) Wake() { d.resting = false }

// Suspend stops all sending, so that a test can take the pending requests.
func (d *Dispatcher) Suspend() { d.phase = max(d.phase, phaseSuspended) }

// Close stops all sending, except by Server.Drain.
func (d *Dispatcher) Close() { d.phase = max(d.phase, phaseClosed) }

func (d *Dispatcher) isClosed() bool { return d.phase == phaseClosed || d.phase == phaseDrained }

// MarkDrained records, after Close, that the remaining requests have been sent.
func (d *Dispatcher) MarkDrained() { d.phase = phaseDrained }

// CancelConnects makes the batches in flight stop waiting for a connection. Later batches, which late replies may cause,
// are not affected.
func (d *Dispatcher) CancelConnects() {
	d.cancel()
	d.ctx = context.Background()
}

// Join waits until all sending goroutines have ended. The caller must have closed all servers.
func (d *Dispatcher) Join() { d.flushes.Wait() }
