package redislockui

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

const (
	// Redis is read every second while there are viewers. minPause is a little shorter, because each viewer has its own
	// ticker. Readings may take up 1/readingShare of the time, a fifth, so readings that keep Redis busy for long
	// happen less often. A single slow reading does not count, nor does the wait for a dead server.
	minPause     = 900 * time.Millisecond
	readingShare = 5

	maxReading = 30 * time.Second
	maxIdle    = 10 * time.Second // idle time after which the previous reading is too old to show
)

// A reader holds the newest reading of all locks, which all viewers share. The page's mutex guards it.
type reader struct {
	survey  *survey.Survey // owned by the reading goroutine
	reading bool
	due     time.Time       // when the next reading may begin
	busy    time.Duration   // for how long the newest reading that has read something kept Redis busy
	ended   time.Time       // when the newest reading ended, whatever its outcome
	latest  *survey.Reading // nil if no reading is worth showing
	graph   *survey.Graph   // read along with latest
	failure error           // why there is no newer reading
	changed chan struct{}   // closed and replaced after each reading

	pausedUntil  time.Time // see readPause
	pauseUnknown bool      // there may be a pause that pausedUntil does not tell of
}

// latest returns the newest reading (or nil), a channel that is closed on the next update, and the error that prevented
// a newer reading. It starts a reading if one is due, so Redis is read only on demand.
func (p *Page) latest() (r *survey.Reading, changed <-chan struct{}, failure error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !p.reader.reading && !now.Before(p.reader.due) && p.ctx.Err() == nil {
		idle := now.Sub(p.reader.due) > maxIdle
		if idle {
			p.reader.latest, p.reader.graph, p.reader.failure = nil, &survey.Graph{}, nil
		}
		p.reader.reading = true
		p.work.Go(func() { p.read(idle) })
	}
	return p.reader.latest, p.reader.changed, p.reader.failure
}

// current is like latest, but waits for a reading that is under way, so that the result is not older than the pause
// between readings.
func (p *Page) current(ctx context.Context) (*survey.Reading, error) {
	r, changed, failure := p.latest()
	p.mu.Lock()
	reading := p.reader.reading || changed != p.reader.changed
	p.mu.Unlock()
	if !reading && (r != nil || failure != nil) {
		return r, failure
	}
	select {
	case <-changed:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-p.ctx.Done():
		return nil, redislock.ErrClosed
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reader.latest, p.reader.failure
}

// graph returns who waits for whom in the newest reading.
func (p *Page) graph() *survey.Graph {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reader.graph
}

// read reads all locks once. Only one call runs at a time. It returns within maxReading, or on Close.
func (p *Page) read(idle bool) {
	ctx, cancel := context.WithTimeout(p.ctx, maxReading)
	defer cancel()
	began := time.Now()
	m, err := p.manager()
	var r *survey.Reading
	var g *survey.Graph
	var pausedUntil time.Time
	pauseErr := err
	if err == nil {
		var pause sync.WaitGroup // alongside, so that a Redis that hangs is waited for only once
		pause.Go(func() { pausedUntil, pauseErr = readPause(ctx, m) })
		r = p.reader.survey.Read(ctx, m, p.pattern)
		if r.Outage {
			err = r.Err
		}
		g = survey.ReadGraph(ctx, m, r, p.chosen())
		pause.Wait()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.reader.reading = false
	p.reader.due = later(began.Add(minPause), now)
	p.reader.failure = err
	before := p.reader.ended
	if idle {
		before = now
	}
	p.reader.ended = now
	p.reader.pauseUnknown = m != nil && !m.SeesGuardPause() || err == nil && pauseErr != nil
	if pauseErr == nil {
		p.reader.pausedUntil = pausedUntil
	}
	if err == nil {
		took := now.Sub(began)
		r.Busy += took - r.Took
		r.At, r.Took = now, took // with the graph: browsers tell from these when the next reading is due
		p.reader.due = later(p.reader.due, now.Add((readingShare-1)*min(r.Busy, p.reader.busy)))
		p.reader.busy = r.Busy
		p.reader.latest, p.reader.graph = r, g
		p.refusedUntil = later(p.refusedUntil, heldBackUntil(r))
		if idle { // the previous reading is too old to give a rate
			r.Since = 0
		}
		for t := now; !t.Before(before); t = t.Add(-slotTime) { // includes slots that had no reading
			s := p.history.at(t)
			if r.Waiting > 0 || !r.WaitingUnknown {
				s.Waiting = atLeast(s.Waiting, r.Waiting)
			}
			if rate := handoverRate(r); rate != nil {
				s.Handovers = atLeast(s.Handovers, *rate)
			}
		}
	}
	close(p.reader.changed)
	p.reader.changed = make(chan struct{})
}

// handoverRate returns the handovers per second since the previous reading, or nil if that is not known: there was no
// such reading, or no waiter can be seen.
func handoverRate(r *survey.Reading) *float64 {
	if r.Since <= 0 || r.WaitingUnknown && r.Waiting+r.Handovers == 0 {
		return nil
	}
	rate := float64(r.Handovers) / r.Since.Seconds()
	return &rate
}

// chosen reports whether any viewer has chosen a key.
func (p *Page) chosen() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.looks {
		if time.Since(l.at) < maxIdle {
			return true
		}
	}
	return false
}

// manager returns the manager through which Redis is read.
func (p *Page) manager() (*redislock.LockManager, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.managers) == 0 {
		return nil, errors.New("the page has no open lock manager: pass it to one with redislock.WithObserver")
	}
	return p.managers[0], nil
}

// seesWaiters reports whether the page's manager can count the callers that wait.
func (p *Page) seesWaiters() bool {
	m, err := p.manager()
	return err == nil && m.SeesWaiters()
}

// A look is the state of one key. Callers that ask within the same second share it.
type look struct {
	at   time.Time
	done chan struct{} // closed once info and err are set
	info redislock.Info
	err  error
}

// inspect returns the holders and waiters of a key, as of the last second. key is the full key in Redis.
func (p *Page) inspect(ctx context.Context, key string) (redislock.Info, error) {
	now := time.Now()
	p.mu.Lock()
	l := p.looks[key]
	if l == nil || now.Sub(l.at) >= minPause {
		for other, old := range p.looks {
			if now.Sub(old.at) > maxIdle {
				delete(p.looks, other)
			}
		}
		l = &look{at: now, done: make(chan struct{})}
		p.looks[key] = l
		if p.ctx.Err() == nil {
			p.work.Go(func() { // ends within 5 s, as Inspect does, or with Close
				defer close(l.done)
				var m *redislock.LockManager
				if m, l.err = p.manager(); l.err == nil {
					l.info, l.err = m.Inspect(p.ctx, strings.TrimPrefix(key, m.Prefix()))
				}
			})
		}
	}
	p.mu.Unlock()
	select {
	case <-l.done:
		return l.info, l.err
	case <-p.ctx.Done():
		return redislock.Info{}, redislock.ErrClosed
	case <-ctx.Done():
		return redislock.Info{}, ctx.Err()
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
