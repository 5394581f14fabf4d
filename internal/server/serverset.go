package server

import (
	"context"
	"slices"
	"sync"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
)

// A Member is one server of a ServerSet, with its subscription.
type Member interface {
	comparable
	Close()            // ends the goroutines that send
	Drain() bool       // sends what is left and reports whether there was anything; called without the mutex
	Requests() int     // returns how many requests are under way or unsent
	HasEnded() bool    // reports whether the client was closed
	IsDone() bool      // reports whether every request that matters to Close was answered
	HasPutAside() bool // reports whether a request that the server has refused is to be sent again
	Anticipate()       // submits the releases for unanswered requests, because Close waits for them no longer
	Unsubscribe()      // closes the subscription; called without the mutex
}

// A ServerSet is all the servers of a manager. It is guarded by the manager's mutex.
type ServerSet[S Member] struct {
	Servers []S
	Sending pipeline.Dispatcher

	base    *base.Base
	spare   int         // how many servers the manager can do without
	failAll func(error) // fails all waiters
}

// InitServerSet prepares an empty server set that works without spare of its servers. It calls failAll once the clients
// of more than that were closed.
func (f *ServerSet[S]) InitServerSet(h *base.Base, limits pipeline.Limits, spare int, failAll func(error)) {
	f.base, f.spare, f.failAll = h, spare, failAll
	f.Sending.Init(&h.Mu, limits, f.drain)
}

// AddServer adds a server.
func (f *ServerSet[S]) AddServer(s S) { f.Servers = append(f.Servers, s) }

// RemoveServer forgets a server.
func (f *ServerSet[S]) RemoveServer(s S) {
	f.Servers = slices.DeleteFunc(f.Servers, func(other S) bool { return other == s })
}

// StopSending leaves all further sending to Join.
func (f *ServerSet[S]) StopSending() {
	f.Sending.Close()
	for _, s := range f.Servers {
		s.Close()
	}
}

// closeWaits is how long Close waits for requests under way before it sends the rest over other connections.
const closeWaits = base.CloseWithin / 2

// Join sends the remaining requests, and ends and joins the goroutines, as far as time allows.
func (f *ServerSet[S]) Join() error {
	within, cancel := context.WithTimeout(context.Background(), base.CloseWithin)
	defer cancel()
	firstHalf, cancel := context.WithTimeout(within, closeWaits)
	defer cancel()

	answered := base.Joins(firstHalf, f.Sending.Join)
	f.base.Mu.Lock()
	f.base.SendRestBy(f.drain)
	f.Sending.Drained()
	if !answered {
		for _, s := range f.Servers {
			s.Anticipate()
		}
	}
	servers := slices.Clone(f.Servers) // none that is added from now on subscribes
	f.base.Mu.Unlock()
	ended := base.Joins(within, f.drain)

	f.base.EndQuit()
	ended = base.Joins(within, func() {
		for _, s := range servers {
			s.Unsubscribe()
		}
		f.base.Running.Wait()
	}) && ended
	ended = base.Joins(within, f.Sending.Join) && ended

	f.base.Mu.Lock()
	defer f.base.Mu.Unlock()
	f.Sending.Cut()
	if !ended && !f.enough(S.IsDone) {
		f.base.FailClose(errs.NoAnswerWithin(base.CloseWithin))
	}
	return f.base.CloseErr
}

// IsSettled reports whether as many servers as the manager needs have answered all requests that matter to Close.
func (f *ServerSet[S]) IsSettled() bool { return f.enough(S.IsDone) }

// IsPutOff reports whether a server has refused a request that will be sent again.
func (f *ServerSet[S]) IsPutOff() bool { return slices.ContainsFunc(f.Servers, S.HasPutAside) }

// enough reports whether a condition holds for as many servers as the manager needs.
func (f *ServerSet[S]) enough(is func(S) bool) bool {
	missing := 0
	for _, s := range f.Servers {
		if !is(s) {
			missing++
		}
	}
	return missing <= f.spare
}

// drain sends the remaining requests after the senders have ended. One server's answer may cause a request to another.
func (f *ServerSet[S]) drain() {
	for busy := true; busy; {
		f.base.Mu.Lock()
		servers := slices.Clone(f.Servers)
		f.base.Mu.Unlock()
		sent := make([]bool, len(servers))
		var senders sync.WaitGroup
		for i, s := range servers {
			senders.Go(func() { sent[i] = s.Drain() })
		}
		senders.Wait()
		busy = slices.Contains(sent, true)
	}
}

// ClientClosed is called when a server's client was closed for good. If too few servers remain, nobody can be served,
// and all waiters fail.
func (f *ServerSet[S]) ClientClosed(err error) {
	if f.base.Ended != nil || f.enough(func(s S) bool { return !s.HasEnded() }) {
		return
	}
	f.base.EndClient(err)
	f.base.Warn("the client was closed before the manager: nothing can be acquired, renewed or released", "error", err)
	f.failAll(err)
}

// Requests returns how many requests are under way or unsent.
func (f *ServerSet[S]) Requests() (n int) {
	for _, s := range f.Servers {
		n += s.Requests()
	}
	return n
}
