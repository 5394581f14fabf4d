package redislockui

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

// maxMishaps is how many lost locks and deadlocks the page remembers.
const maxMishaps = 100

// A Page is the handler for the page and its resources. Mount it under any path that ends in a slash. As a manager's
// observer, it reads Redis through that manager and learns of each lock that the process loses. Several managers may
// share a page. It reads through the first open one, so they must use the same Redis and the same prefix.
type Page struct {
	options
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	work   sync.WaitGroup // goroutines that query Redis; started under mu, unless ctx has ended

	mu       sync.Mutex // guards what follows
	managers []*redislock.LockManager
	streams  int  // number of open streams
	busy     bool // the process has used locks, and does not only observe
	past     redislock.Counts
	mishaps  []mishap // the newest last
	history  history
	reader   reader
	looks    map[string]*look // by key

	refusedUntil time.Time // the restart guard holds back some or all new locks until then
}

var _ redislock.Attacher = (*Page)(nil)

// A mishap is a lock that was lost while its holder relied on it, or one that was refused because waiting for it would
// have deadlocked.
type mishap struct {
	At     time.Time `json:"at"`
	Key    string    `json:"key"`
	ID     string    `json:"id"`
	Reason string    `json:"reason"`
	Held   float64   `json:"held_seconds,omitempty"`
}

// New returns a page. Pass it to a manager with redislock.WithObserver.
func New(opts ...Option) (*Page, error) {
	p := &Page{title: "redislock", pattern: "*", looks: make(map[string]*look)}
	for _, opt := range opts {
		if opt == nil {
			return nil, invalid("an option is nil")
		}
		if err := opt(&p.options); err != nil {
			return nil, err
		}
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.history = historyFrom(time.Now())
	p.reader = reader{survey: &survey.Survey{}, graph: &survey.Graph{}, changed: make(chan struct{})}
	return p, nil
}

// Close ends all streams to browsers and refuses new ones. http.Server.Shutdown waits for open streams, so register
// Close with server.RegisterOnShutdown(page.Close). The page keeps observing.
func (p *Page) Close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.work.Wait()
}

// Attach makes the page read Redis through m until m closes. NewLockManager calls it.
func (p *Page) Attach(m *redislock.LockManager) (detach func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.managers = append(p.managers, m)
	return func() {
		counts := m.Stats().Counts
		counts.Waiting, counts.Held, counts.OldestWait = 0, 0, 0
		p.mu.Lock()
		defer p.mu.Unlock()
		p.past = p.past.Add(counts)
		p.managers = slices.DeleteFunc(p.managers, func(other *redislock.LockManager) bool { return other == m })
	}
}

// Observe records handovers, losses, deadlocks and refusals by the restart guard. The manager calls it.
func (p *Page) Observe(e redislock.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case e.Kind == redislock.EventAcquired:
		p.busy = true
		if e.Queued {
			p.history.at(e.At).OwnHandovers++
		}
	case e.Kind == redislock.EventLost:
		p.history.at(e.At).OwnLosses++
		p.remember(e)
	case e.Kind == redislock.EventFailed && errors.Is(e.Err, redislock.ErrDeadlock):
		p.remember(e)
	case e.Kind == redislock.EventFailed:
		p.noteRefusal(e)
	}
}

// remember adds a mishap. The caller holds p.mu.
func (p *Page) remember(e redislock.Event) {
	p.busy = true
	reason := e.Err
	if of, ok := errors.AsType[*redislock.Error](reason); ok {
		reason = of.Err // the key is shown separately
	}
	if len(p.mishaps) == maxMishaps {
		p.mishaps = slices.Delete(p.mishaps, 0, 1)
	}
	p.mishaps = append(p.mishaps, mishap{At: e.At, Key: survey.Display(e.Key), ID: e.ID, Reason: messageOf(reason), Held: e.Hold.Seconds()})
}

// own holds the lock statistics of this process.
type own struct {
	Held         int     `json:"held"`
	Waiting      int     `json:"waiting"`
	OldestWait   float64 `json:"oldest_wait_seconds"`
	Acquired     uint64  `json:"acquired"`
	ExtendedLate uint64  `json:"extended_late"`
	Lost         uint64  `json:"lost"`
	Broken       uint64  `json:"broken"` // included in Lost
	Deadlocks    uint64  `json:"deadlocks"`
	Dropped      uint64  `json:"events_dropped,omitempty"` // if not 0, some mishaps may be counted but not listed
}

// ownNow returns the statistics of this process, or nil if it only observes.
func (p *Page) ownNow() *own {
	p.mu.Lock()
	managers, counts, busy := slices.Clone(p.managers), p.past, p.busy
	p.mu.Unlock()
	var dropped uint64
	for _, m := range managers {
		s := m.Stats()
		counts, dropped = counts.Add(s.Counts), dropped+s.EventsDropped
	}
	if !busy && counts.Waiting == 0 {
		return nil
	}
	return &own{
		Held: counts.Held, Waiting: counts.Waiting, OldestWait: counts.OldestWait.Seconds(),
		Acquired: counts.Acquired, ExtendedLate: counts.ExtendedLate, Lost: counts.Expired + counts.TakenAway,
		Broken: counts.Broken, Deadlocks: counts.Deadlocks, Dropped: dropped,
	}
}
