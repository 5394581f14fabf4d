package server

import (
	"context"
	"slices"
	"sync"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/home"
	"github.com/redislock/redislock/internal/pipeline"
)

// A Member is one server of a Fleet, with its subscription.
type Member interface {
	Close()         // ends the goroutines that send
	Drain() bool    // sends what is left and reports whether there was anything; called without the mutex
	Requests() int  // returns how many requests are under way or unsent
	HasEnded() bool // reports whether the client was closed
	IsDone() bool   // reports whether every request that matters to Close was answered
	Anticipate()    // submits the releases for unanswered requests, because Close waits for them no longer
	Unsubscribe()   // closes the subscription; called without the mutex
}

// A Fleet is all the servers of a manager. It is guarded by the manager's mutex.
type Fleet[S Member] struct {
	Servers []S
	Sending pipeline.Group

	home    *home.Home
	spare   int         // how many servers the manager can do without
	failAll func(error) // fails all waiters
	endCtx  func()      // ends the wait for a connection
}

// InitFleet prepares an empty fleet that sends batches of up to most requests, and that works without spare of its
// servers. It calls failAll once the clients of more than that were closed.
func (m *Fleet[S]) InitFleet(h *home.Home, most, spare int, failAll func(error)) {
	ctx, endCtx := context.WithCancel(context.Background())
	m.home, m.spare, m.failAll, m.endCtx = h, spare, failAll, endCtx
	m.Sending = pipeline.Group{Monitor: &h.Mu, Context: ctx, Most: most, Drain: m.drain}
}

// StopSending leaves all further sending to Join.
func (m *Fleet[S]) StopSending() {
	m.Sending.Close()
	for _, s := range m.Servers {
		s.Close()
	}
}

const (

	// closeWaits is how long Close waits for what is under way before it sends over
	// other connections what is left.
	closeWaits = home.CloseWithin / 2
)

// Join has Redis told what it has to know, and ends and joins the goroutines, as far as
// that can be done in time.
func (m *Fleet[S]) Join() error {
	within, cancel := context.WithTimeout(context.Background(), home.CloseWithin)
	defer cancel()
	firstHalf, cancel := context.WithTimeout(within, closeWaits)
	defer cancel()

	answered := home.Joins(firstHalf, m.Sending.Join)
	m.home.Mu.Lock()
	m.home.SendRest = m.drain
	m.Sending.Drained()
	if !answered {
		for _, s := range m.Servers {
			s.Anticipate()
		}
	}
	m.home.Mu.Unlock()
	ended := home.Joins(within, m.drain)

	m.home.EndQuit()
	ended = home.Joins(within, func() {
		for _, s := range m.Servers {
			s.Unsubscribe()
		}
		m.home.Running.Wait()
	}) && ended
	ended = home.Joins(within, m.Sending.Join) && ended

	m.home.Mu.Lock()
	defer m.home.Mu.Unlock()
	m.endCtx()
	m.Sending.Context = context.Background() // of what follows from answers that are still to come
	if !ended && m.home.CloseErr == nil && !m.enough(S.IsDone) {
		m.home.CloseErr = fault.NoAnswerWithin(home.CloseWithin)
	}
	return m.home.CloseErr
}

// enough reports whether a condition holds for as many servers as the manager needs.
func (m *Fleet[S]) enough(is func(S) bool) bool {
	missing := 0
	for _, s := range m.Servers {
		if !is(s) {
			missing++
		}
	}
	return missing <= m.spare
}

// drain sends what is left, now that the senders have ended. What one server answers may
// call for something from another.
func (m *Fleet[S]) drain() {
	for busy := true; busy; {
		m.home.Mu.Lock()
		shards := slices.Clone(m.Servers)
		m.home.Mu.Unlock()
		sent := make([]bool, len(shards))
		var senders sync.WaitGroup
		for i, s := range shards {
			senders.Go(func() { sent[i] = s.Drain() })
		}
		senders.Wait()
		busy = slices.Contains(sent, true)
	}
}

// ClientClosed: nothing can be sent any more through the client of this shard, nor will
// ever be. Where the others are no majority, nobody can be served: all who wait
// are told.
func (m *Fleet[S]) ClientClosed(err error) {
	if m.home.Ended != nil || m.enough(func(s S) bool { return !s.HasEnded() }) {
		return
	}
	m.home.Ended = err
	m.home.Warn("the client was closed before the manager: nothing can be acquired, renewed or released", "error", err)
	m.failAll(err)
}

// Requests returns how many are kept: under way, or to be sent.
func (m *Fleet[S]) Requests() (n int) {
	for _, s := range m.Servers {
		n += s.Requests()
	}
	return n
}
