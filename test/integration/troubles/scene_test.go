package troubles

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// The documented bounds: docs/durations.md.
const (
	tryBound   = 5 * time.Second  // TryLock and its like, Resume, Inspect, Leader, a constructor
	callBound  = 10 * time.Second // Unlock, Extend, conversions, Break, ReleaseValue, SetLimit, a step of Locks
	closeBound = 2 * time.Second

	leaderGrace = 5 * time.Second // that Break gives
)

const (
	ttl        = 5 * time.Minute  // so long that no expiry helps a cell
	patience   = 30 * time.Second // for what has no documented bound, when no holder is in its way
	toldWithin = 2 * time.Second  // G19 says a round trip, and G5 gives a second to a manager that has missed a message
)

// A scene is one call in a world. The call prepares, calls strike, and goes on under the trouble.
type scene struct {
	*world
	key, key2 string // on different masters of the cluster
	strike    func() // begins the trouble

	mu     sync.Mutex
	faults []string
}

func (s *scene) errorf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, fmt.Sprintf(format, args...))
}

// check ends the scene with a fault unless ok.
func (s *scene) check(ok bool, format string, args ...any) {
	if !ok {
		s.errorf(format, args...)
		runtime.Goexit()
	}
}

// timed returns the error of a call that has to return within the bound.
func (s *scene) timed(bound time.Duration, what string, call func() error) error {
	began := time.Now()
	err := call()
	s.check(time.Since(began) <= bound, "%s took %v, not at most %v: %v", what, time.Since(began), bound, err)
	return err
}

// succeeds runs a call that has to succeed within the bound.
func (s *scene) succeeds(bound time.Duration, what string, call func() error) {
	began := time.Now()
	err := s.timed(bound, what, call)
	s.check(err == nil, "%s failed after %v: %v", what, time.Since(began), err)
}

// acquires is succeeds for a call that has yet to get its key. If it fails where Do may, the scene ends without a fault.
func (s *scene) acquires(bound time.Duration, what string, call func() error) {
	s.succeeds(bound, what, func() error {
		err := s.timed(bound, what, call)
		if s.mayRefuse(err) {
			runtime.Goexit()
		}
		return err
	})
}

// mayRefuse reports whether err is a refusal that a plain Do may also get.
func (s *scene) mayRefuse(err error) bool {
	allowed := s.trouble.refusesLocks != nil && s.trouble.refusesLocks(s.topology)
	return allowed && errors.Is(err, redislock.ErrUnavailable) && strings.Contains(err.Error(), s.trouble.name)
}

// held waits for a lock that nothing keeps from its caller.
func (s *scene) held(l *redislock.Lock) *redislock.Lock {
	s.succeeds(patience, "Wait", func() error { return l.Wait().Err })
	return l
}

func (s *scene) unlocks(l *redislock.Lock) { s.succeeds(callBound, "Unlock", l.Unlock) }

// happens waits for a signal.
func (s *scene) happens(bound time.Duration, what string, signal <-chan struct{}) {
	select {
	case <-signal:
	case <-time.After(bound):
		s.check(false, "not within %v: %s", bound, what)
	}
}

// comesTrue waits for a state that nothing announces.
func (s *scene) comesTrue(bound time.Duration, what string, condition func() bool) {
	for end := time.Now().Add(bound); !condition(); time.Sleep(100 * time.Millisecond) {
		s.check(time.Now().Before(end), "not within %v: %s", bound, what)
	}
}

// isTold waits for a signal whose cause Redis has just seen.
func (s *scene) isTold(what string, signal <-chan struct{}) {
	s.happens(toldWithin+s.trouble.deafFor, what, signal)
}

// insist repeats a call of the other process until it has had its effect. That call has a cell of its own.
func (s *scene) insist(call func() error) {
	var err error
	s.comesTrue(patience, "the other process gets through", func() bool {
		err = call()
		return err == nil || errors.Is(err, redislock.ErrNotHeld) // an earlier attempt has had the effect
	})
}

// holderID asks for the holder of the key, before the trouble.
func (s *scene) holderID() string {
	info, err := s.other.Inspect(s.ctx, s.key)
	s.check(err == nil && len(info.Holders) == 1, "Inspect before the trouble: %v, %v", info, err)
	return info.Holders[0].ID
}

// isTaken checks that Redis has the key, in a quorum on a majority.
func (s *scene) isTaken(key string) {
	s.check(s.servers.having(key) > len(s.servers.stores)/2, "%s is held, but Redis does not have it", key)
}

// leavesNothing checks that the keys become free, and that no late request takes them again.
func (s *scene) leavesNothing() {
	free := func() bool { return s.servers.having(s.key)+s.servers.having(s.key2) == 0 }
	s.comesTrue(patience, "the keys are free after the last call", free)
	time.Sleep(lateRequests)
	s.comesTrue(patience, "the keys are free after a late request", free)
}

// lateRequests is how long a trouble holds back a request at most.
const lateRequests = 4 * time.Second

// start runs a call beside the scene. The function that it returns waits for the call's error.
func (s *scene) start(call func() error) (wait func() error) {
	result := make(chan error, 1)
	s.background.Go(func() { result <- call() })
	return func() error { return <-result }
}

// settle lets the managers do what they do in the background, such as joining a queue or subscribing.
func settle() { time.Sleep(200 * time.Millisecond) }
