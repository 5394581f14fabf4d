package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/verdict"
)

// A Member is one server of a ServerSet, with its subscription.
type Member interface {
	comparable
	Rest()              // ends what an idle manager does not need
	Close()             // ends the sending goroutines
	Drain()             // sends what is left; called without the mutex
	HasUnsent() bool    // reports whether anything is left
	Requests() int      // returns how many requests are unsent or in flight
	HasEnded() bool     // reports whether the client was closed
	IsDone() bool       // reports whether every request that matters to Close was answered
	HasPostponed() bool // reports whether a request that the server has refused is to be sent again
	ReleaseUnanswered() // submits releases for unanswered requests, as Close stops waiting for them
	Unsubscribe()       // closes the subscription; called without the mutex

	KeepsAnswering(since time.Time) bool // reports whether more replies are to be expected
}

// A ServerSet is all the servers of a manager. It is guarded by the manager's mutex.
type ServerSet[S Member] struct {
	Servers []S
	Sending pipeline.Dispatcher

	base        *base.Base
	dispensable int         // how many servers may fail without stopping the manager
	failAll     func(error) // fails all waiters
}

// InitServerSet prepares an empty server set that tolerates the loss of dispensable servers. failAll is called once
// the clients of more servers than that were closed.
func (set *ServerSet[S]) InitServerSet(b *base.Base, limits pipeline.Limits, dispensable int, failAll func(error)) {
	set.base, set.dispensable, set.failAll = b, dispensable, failAll
	set.Sending.Init(&b.Mu, limits, set.drain)
	set.Sending.Rest() // until the first lock, whose end leads to the next Rest
}

// AddServer adds a server.
func (set *ServerSet[S]) AddServer(s S) { set.Servers = append(set.Servers, s) }

// RemoveServer forgets a server.
func (set *ServerSet[S]) RemoveServer(s S) {
	set.Servers = slices.DeleteFunc(set.Servers, func(other S) bool { return other == s })
}

// Rest ends the goroutines and subscriptions of an idle manager.
func (set *ServerSet[S]) Rest() {
	set.Sending.Rest()
	for _, s := range set.Servers {
		s.Rest()
	}
}

// StopSending stops background sending; Join sends the remaining requests.
func (set *ServerSet[S]) StopSending() {
	set.Sending.Close()
	for _, s := range set.Servers {
		s.Close()
	}
}

// closeInFlightTimeout is how long Close waits for requests in flight before it sends the rest over other connections.
const closeInFlightTimeout = base.CloseTimeout / 2

// Join sends the remaining requests, stops the goroutines and waits for them, all within base.CloseTimeout.
func (set *ServerSet[S]) Join() error {
	deadline, cancel := context.WithTimeout(context.Background(), base.CloseTimeout)
	defer cancel()
	firstHalf, cancel := context.WithTimeout(deadline, closeInFlightTimeout)
	defer cancel()

	answered := base.RunWithin(firstHalf, set.Sending.Join)
	set.base.Mu.Lock()
	set.base.SetSendRemaining(set.drain)
	set.Sending.MarkDrained()
	if !answered {
		for _, s := range set.Servers {
			s.ReleaseUnanswered()
		}
	}
	servers := slices.Clone(set.Servers) // servers that are added later do not subscribe
	set.base.Mu.UnlockAndRun()
	ended := base.RunWithin(deadline, set.drain)

	set.base.CancelQuit()
	ended = base.RunWithin(deadline, func() {
		for _, s := range servers {
			s.Unsubscribe()
		}
		set.base.Running.Wait()
	}) && ended
	ended = base.RunWithin(deadline, set.Sending.Join) && ended

	set.base.Mu.Lock()
	defer set.base.Mu.Unlock()
	set.Sending.CancelConnects()
	if !ended && !set.trueForEnoughServers(S.IsDone) {
		set.base.SetCloseErr(errs.NoAnswerWithin(base.CloseTimeout))
	}
	return set.base.CloseErr
}

// IsSettled reports whether as many servers as the manager needs have answered all requests that matter to Close.
func (set *ServerSet[S]) IsSettled() bool { return set.trueForEnoughServers(S.IsDone) }

// AnyPostponed reports whether a server has refused a request that will be sent again.
func (set *ServerSet[S]) AnyPostponed() bool { return slices.ContainsFunc(set.Servers, S.HasPostponed) }

// IsProgressing reports whether a server that has requests left keeps answering since the given time.
func (set *ServerSet[S]) IsProgressing(since time.Time) bool {
	return slices.ContainsFunc(set.Servers, func(s S) bool { return !s.IsDone() && s.KeepsAnswering(since) })
}

// BlamesRedis is verdict.BlamesRedis, for package lock, which does not depend on Redis.
func (*ServerSet[S]) BlamesRedis(err error) bool { return verdict.BlamesRedis(err) }

// trueForEnoughServers reports whether a condition holds for as many servers as the manager needs.
func (set *ServerSet[S]) trueForEnoughServers(is func(S) bool) bool {
	missing := 0
	for _, s := range set.Servers {
		if !is(s) {
			missing++
		}
	}
	return missing <= set.dispensable
}

// drain sends the remaining requests after the senders have ended. A server may get more after its Drain has returned:
// another's answer may cause a request, and a postponed request follows its slot.
func (set *ServerSet[S]) drain() {
	for busy := true; busy; {
		set.base.Mu.Lock()
		servers := slices.Clone(set.Servers)
		set.base.Mu.Unlock()
		var senders sync.WaitGroup
		for _, s := range servers {
			senders.Go(s.Drain)
		}
		senders.Wait()
		set.base.Mu.Lock()
		busy = slices.ContainsFunc(set.Servers, S.HasUnsent)
		set.base.Mu.Unlock()
	}
}

// ClientClosed is called when a server's client was closed for good. If too few servers remain, nobody can be served,
// and all waiters fail.
func (set *ServerSet[S]) ClientClosed(err error) {
	if set.base.ClientErr != nil || set.trueForEnoughServers(func(s S) bool { return !s.HasEnded() }) {
		return
	}
	set.base.ClientErr = err
	set.base.Warn("the client was closed before the manager: nothing can be acquired, renewed or released", "error", err)
	set.failAll(err)
}

// Requests returns how many requests are unsent or in flight.
func (set *ServerSet[S]) Requests() (n int) {
	for _, s := range set.Servers {
		n += s.Requests()
	}
	return n
}
