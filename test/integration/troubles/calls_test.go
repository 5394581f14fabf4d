package troubles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A call is a row of the table: one use of the library, by the process that suffers the trouble.
type call struct {
	name        string
	covers      string // the public calls that it stands for
	play        func(s *scene)
	notInQuorum bool // which refuses it
	closes      bool // the manager
}

// A take gets the scene's key in some way.
type take func(s *scene) (*redislock.Lock, error)

var calls = []call{
	// Calls that run a function under a lock.
	{name: "Do", covers: "LockManager.Do", play: doing(func(s *scene, fn work) error { return s.own.Do(s.ctx, s.key, ttl, fn) })},
	{name: "TryDo", covers: "LockManager.TryDo", play: doing(tryDo)},
	{name: "DoAll", covers: "LockManager.DoAll", play: doing(func(s *scene, fn work) error {
		return s.own.DoAll(s.ctx, []string{s.key, s.key2}, ttl, fn)
	})},
	{name: "RDo", covers: "LockManager.RDo", notInQuorum: true, play: doing(func(s *scene, fn work) error {
		return s.own.RDo(s.ctx, s.key, ttl, fn)
	})},
	{name: "Semaphore.Do", covers: "Semaphore.Do", notInQuorum: true, play: doing(func(s *scene, fn work) error {
		return s.own.Semaphore(s.key, 2).Do(s.ctx, 1, ttl, fn)
	})},
	{name: "Once", covers: "Once", play: doing(once)},
	{name: "Lead", covers: "LockManager.Lead", play: doing(func(s *scene, fn work) error { return s.own.Lead(s.ctx, s.key, ttl, fn) })},
	{name: "Elector.Run", covers: "Elector.Run", play: elector},

	// The trouble meets the acquisition of a free key.
	{name: "Acquire", covers: "LockManager.Acquire", play: taking(patience, acquire())},
	{name: "Acquire-WithValue", play: taking(patience, acquire(redislock.WithValue("mine")))},
	{name: "Acquire-WithNote", play: taking(patience, acquire(redislock.WithNote(map[string]string{"job": "report"})))},
	{name: "LockAll", covers: "LockManager.LockAll", play: taking(patience, lockAll)},
	{name: "RLock", covers: "LockManager.RLock", notInQuorum: true, play: taking(patience, rLock)},
	{name: "Semaphore.Acquire", covers: "Semaphore.Acquire", notInQuorum: true, play: taking(patience, permit)},
	{name: "TryLock", covers: "LockManager.TryLock", play: taking(tryBound, func(s *scene) (*redislock.Lock, error) {
		return s.own.TryLock(s.ctx, s.key, ttl)
	})},
	{name: "TryLockAll", covers: "LockManager.TryLockAll", play: taking(2*tryBound, func(s *scene) (*redislock.Lock, error) {
		return s.own.TryLockAll(s.ctx, []string{s.key, s.key2}, ttl)
	})},
	{name: "TryRLock", covers: "LockManager.TryRLock", notInQuorum: true, play: taking(tryBound, func(s *scene) (*redislock.Lock, error) {
		return s.own.TryRLock(s.ctx, s.key, ttl)
	})},
	{name: "Semaphore.TryAcquire", covers: "Semaphore.TryAcquire", notInQuorum: true, play: taking(tryBound, func(s *scene) (*redislock.Lock, error) {
		return s.own.Semaphore(s.key, 2).TryAcquire(s.ctx, 1, ttl)
	})},

	// The trouble meets a caller whose key is taken.
	{name: "TryLock-taken", play: tryTaken},
	{name: "Lock-joins", covers: "LockManager.Lock Lock.Wait", play: joins},
	{name: "Lock-waits", play: waits},
	{name: "Lock-gives-up", play: givesUp},
	{name: "local-callers", play: localCallers},
	{name: "deadlock", play: deadlock},

	// The trouble meets a release.
	{name: "Unlock", covers: "Lock.Unlock", play: releasing(acquire())},
	{name: "Unlock-WithValue", play: releasing(acquire(redislock.WithValue("mine")))},
	{name: "Unlock-WithLinger", play: releasing(acquire(redislock.WithLinger(5 * time.Millisecond)))},
	{name: "Unlock-WithMinHold", notInQuorum: true, play: releasing(acquire(redislock.WithMinHold(time.Second)))},
	{name: "Unlock-several", play: releasing(lockAll)},
	{name: "Unlock-reader", notInQuorum: true, play: releasing(rLock)},
	{name: "Unlock-permit", notInQuorum: true, play: releasing(permit)},
	{name: "Release", covers: "Lock.Release", play: releaseToWaiter},

	// The trouble meets a holder.
	{name: "Extend", covers: "Lock.Extend", play: extend},
	{name: "renewal", play: renewal},
	{name: "reentry", play: reentry},
	{name: "Downgrade", covers: "Lock.Downgrade", notInQuorum: true, play: downgrade},
	{name: "TryUpgrade", covers: "Lock.TryUpgrade", notInQuorum: true, play: tryUpgrade},
	{name: "Contended", covers: "Lock.Contended", play: func(s *scene) { contended(s, s.own, s.other) }},
	{name: "contending", play: func(s *scene) { contended(s, s.other, s.own) }},
	{name: "broken", play: broken},
	{name: "broken-leader", play: brokenLeader},
	{name: "stolen", notInQuorum: true, play: stolen},
	{name: "released-by-value", play: releasedByValue},

	// Calls about the locks of others.
	{name: "Inspect", covers: "LockManager.Inspect", play: inspect},
	{name: "GuardPause", covers: "LockManager.GuardPause", play: guardPause},
	{name: "Locks", covers: "LockManager.Locks", play: locks},
	{name: "Leader", covers: "LockManager.Leader", notInQuorum: true, play: leader},
	{name: "Leaders", covers: "LockManager.Leaders", notInQuorum: true, play: leaders},
	{name: "Break", covers: "LockManager.Break", play: breakLock},
	{name: "WithSteal", notInQuorum: true, play: steal},
	{name: "ReleaseValue", covers: "LockManager.ReleaseValue", play: releaseValue},
	{name: "Resume", covers: "LockManager.Resume Lock.Detach", notInQuorum: true, play: resume},
	{name: "SetLimit", covers: "Semaphore.SetLimit", notInQuorum: true, play: setLimit},

	// A manager's beginning and end.
	{name: "KeyspaceRequired", covers: "NewLockManager NewQuorumManager", play: newManager},
	{name: "Shutdown", covers: "LockManager.Shutdown", closes: true, play: shutdown},
	{name: "Close", covers: "LockManager.Close", closes: true, play: closeManager},
}

type work = func(context.Context) error

func doing(do func(s *scene, fn work) error) func(*scene) {
	return func(s *scene) {
		s.strike()
		runs := 0
		s.acquires(patience, "the call", func() error {
			return do(s, func(context.Context) error {
				runs++
				return nil
			})
		})
		s.check(runs == 1, "the function ran %d times", runs)
	}
}

func tryDo(s *scene, fn work) error {
	_, err := s.own.TryDo(s.ctx, s.key, ttl, fn)
	return err
}

func once(s *scene, fn work) error {
	missing := func(context.Context) (int, bool, error) { return 0, false, nil }
	_, err := redislock.Once(s.ctx, s.own.LockManager, s.key, ttl, missing, func(ctx context.Context) (int, error) { return 1, fn(ctx) })
	return err
}

func elector(s *scene) {
	s.strike()
	ctx, resign := context.WithCancel(s.ctx)
	defer resign()
	e := s.own.Elector(s.key, ttl)
	run := s.start(func() error { return e.Run(ctx) })
	s.comesTrue(patience, "the elector leads", e.IsLeader)
	resign()
	err := s.timed(callBound, "the end of Run", run)
	s.check(errors.Is(err, context.Canceled), "Run returned %v", err)
}

func acquire(opts ...redislock.LockOption) take {
	return func(s *scene) (*redislock.Lock, error) { return s.own.Acquire(s.ctx, s.key, ttl, opts...) }
}

func lockAll(s *scene) (*redislock.Lock, error) {
	l := s.own.LockAll(s.ctx, []string{s.key, s.key2}, ttl)
	return l, l.Wait().Err
}

func rLock(s *scene) (*redislock.Lock, error) {
	l := s.own.RLock(s.ctx, s.key, ttl)
	return l, l.Wait().Err
}

func permit(s *scene) (*redislock.Lock, error) {
	return s.own.Semaphore(s.key, 2).Acquire(s.ctx, 1, ttl)
}

func taking(bound time.Duration, take take) func(*scene) {
	return func(s *scene) {
		s.strike()
		s.unlocks(s.takes(bound, take))
	}
}

func releasing(take take) func(*scene) {
	return func(s *scene) {
		l := s.takes(patience, take)
		s.strike()
		s.unlocks(l)
	}
}

func (s *scene) takes(bound time.Duration, take take) (l *redislock.Lock) {
	s.acquires(bound, "the acquisition", func() (err error) {
		l, err = take(s)
		return err
	})
	s.isTaken(s.key)
	return l
}

// holds has a process hold the scene's key.
func (s *scene) holds(p *process, opts ...redislock.LockOption) *redislock.Lock {
	l := s.held(p.Lock(s.ctx, s.key, ttl, opts...))
	settle()
	return l
}

func tryTaken(s *scene) {
	holder := s.holds(s.other)
	defer holder.Unlock()
	s.strike()
	s.acquires(tryBound+100*time.Millisecond, "TryLock", func() error {
		_, err := s.own.TryLock(s.ctx, s.key, ttl)
		if verdictOf(err) == taken {
			return nil
		}
		return fmt.Errorf("not ErrNotAcquired, but: %w", err)
	})
}

func joins(s *scene) {
	holder := s.holds(s.other)
	s.strike()
	waiter := s.own.Lock(s.ctx, s.key, ttl)
	time.Sleep(4 * time.Second)
	s.insist(holder.Unlock)
	s.acquires(patience, "Wait", func() error { return waiter.Wait().Err })
	s.unlocks(waiter)
}

func waits(s *scene) {
	holder := s.holds(s.other)
	waiter := s.own.Lock(s.ctx, s.key, ttl)
	s.strike()
	s.insist(holder.Unlock)
	s.unlocks(s.held(waiter))
}

func givesUp(s *scene) {
	holder := s.holds(s.other)
	ctx, giveUp := context.WithCancel(s.ctx)
	defer giveUp()
	waiter := s.own.Lock(ctx, s.key, ttl)
	s.strike()
	giveUp()
	err := s.timed(0, "Wait", func() error { return waiter.Wait().Err })
	s.check(errors.Is(err, context.Canceled), "Wait returned %v", err)
	s.insist(holder.Unlock)
}

// localCallers has several callers of one manager wait for a key, which they pass on in memory, and another process's
// caller behind them.
func localCallers(s *scene) {
	holder := s.holds(s.other)
	var inside atomic.Int32
	var callers []func() error
	for _, p := range []*process{s.own, s.own, s.own, s.own, s.other} {
		callers = append(callers, s.start(func() error {
			return p.Do(s.ctx, s.key, ttl, func(context.Context) error {
				defer inside.Add(-1)
				if inside.Add(1) > 1 {
					return errors.New("two holders")
				}
				time.Sleep(time.Millisecond)
				return nil
			}, redislock.WithAutoRenew(redislock.UntilUnlock))
		}))
		settle()
	}
	s.strike()
	s.insist(holder.Unlock)
	s.succeeds(patience, "serving five callers", func() (err error) {
		for _, wait := range callers {
			err = errors.Join(err, wait())
		}
		return err
	})
}

// deadlock closes a cycle just before the trouble, which then meets the search.
func deadlock(s *scene) {
	session := func(p *process, has, wants string) func() error {
		return s.start(func() error {
			return p.Do(s.ctx, has, ttl, func(ctx context.Context) error {
				settle()
				return p.Do(ctx, wants, ttl, nothing)
			})
		})
	}
	own, other := session(s.own, s.key, s.key2), session(s.other, s.key2, s.key)
	settle()
	settle()
	s.strike()
	var results []error
	s.succeeds(patience+s.trouble.deafFor, "the end of the deadlock", func() error {
		results = []error{own(), other()}
		return nil
	})
	found := slices.ContainsFunc(results, func(err error) bool { return errors.Is(err, redislock.ErrDeadlock) })
	s.check(found && slices.Contains(results, nil), "not one ErrDeadlock and one success: %v", results)
}

func releaseToWaiter(s *scene) {
	l := s.holds(s.own)
	waiter := s.other.Lock(s.ctx, s.key, ttl)
	s.strike()
	s.succeeds(callBound, "Release", func() error { return l.Release(s.ctx) })
	s.insist(s.held(waiter).Unlock)
}

func extend(s *scene) {
	l := s.holds(s.own)
	s.strike()
	s.succeeds(callBound, "Extend", func() error { return l.Extend(s.ctx, 2*ttl) })
	s.check(time.Until(l.ValidUntil()) > ttl, "the lease is not longer")
	s.unlocks(l)
}

func renewal(s *scene) {
	const lease = 15 * time.Second
	l := s.held(s.own.Lock(s.ctx, s.key, lease, redislock.WithAutoRenew(redislock.UntilUnlock)))
	if !s.trouble.costly { // where others wait for this scene
		time.Sleep(lease/3 - 500*time.Millisecond) // until just before the first renewal
	}
	s.strike()
	time.Sleep(lease)
	s.check(l.Err() == nil, "the lock is lost: %v", l.Err())
	s.isTaken(s.key)
	s.unlocks(l)
}

func reentry(s *scene) {
	session := s.own.Session(s.ctx)
	outer := s.held(s.own.Lock(session, s.key, ttl))
	s.strike()
	s.succeeds(callBound, "a reentry that extends", func() error {
		return s.own.Do(session, s.key, 2*ttl, nothing, redislock.WithReentry())
	})
	s.unlocks(outer)
}

func downgrade(s *scene) {
	l := s.holds(s.own)
	reader := s.other.RLock(s.ctx, s.key, ttl)
	s.strike()
	s.succeeds(callBound, "Downgrade", func() error { return l.Downgrade(s.ctx) })
	s.insist(s.held(reader).Unlock)
	s.unlocks(l)
}

func tryUpgrade(s *scene) {
	l := s.takes(patience, rLock)
	token := l.Token()
	s.strike()
	s.succeeds(callBound, "TryUpgrade", func() error { return l.TryUpgrade(s.ctx) })
	s.check(l.Token() > token, "the token has not risen")
	s.unlocks(l)
}

func contended(s *scene, holder, waiter *process) {
	l := s.holds(holder)
	defer l.Unlock()
	signal := l.Contended()
	s.strike()
	served := s.start(func() error { return waiter.Do(s.ctx, s.key, ttl, nothing) })
	time.Sleep(time.Second)
	next := make(chan error, 1)
	s.background.Go(func() { next <- served() })
	select {
	case <-signal:
	case err := <-next:
		s.check(s.mayRefuse(err), "the waiter returned %v", err)
		return
	case <-time.After(callBound + s.trouble.deafFor): // which includes the waiter's way into the queue
		s.check(false, "the holder has not heard of the waiter within %v", callBound+s.trouble.deafFor)
	}
	s.unlocks(l)
	s.succeeds(patience, "the waiter's Do", func() error { return <-next })
}

// loses checks that a holder learns that its lock was just taken away.
func (s *scene) loses(l *redislock.Lock, cause error) {
	s.isTold("the holder is told of its loss", l.Done())
	s.check(errors.Is(l.Err(), cause), "the holder is told %v", l.Err())
}

func broken(s *scene) {
	l, id := s.holds(s.own), s.holderID()
	s.strike()
	s.insist(func() error { return s.other.Break(s.ctx, s.key, id) })
	s.loses(l, redislock.ErrBroken)
}

// leads has a process lead until its term ends or it resigns. ended is closed when its function is about to return.
func (s *scene) leads(p *process) (resign func(), ended <-chan struct{}) {
	ctx, resign := context.WithCancel(s.ctx)
	began, over := make(chan struct{}), make(chan struct{})
	var opts []redislock.LockOption
	if s.topology != quorum {
		opts = append(opts, redislock.WithProclaim("here"))
	}
	s.start(func() error {
		return p.Lead(ctx, s.key, ttl, func(term context.Context) error {
			close(began)
			<-term.Done()
			resign()
			close(over)
			return nil
		}, opts...)
	})
	s.happens(patience, "the leader begins", began)
	settle()
	return resign, over
}

// brokenLeader checks G17: where a leader can be told within the grace period, its term ends before the next begins.
func brokenLeader(s *scene) {
	_, ended := s.leads(s.own)
	id := s.holderID()
	ordered := s.topology != quorum && toldWithin+s.trouble.deafFor <= leaderGrace
	next := s.start(func() error {
		return s.other.Lead(s.ctx, s.key, ttl, func(context.Context) error {
			if ordered && !harness.IsClosed(ended) {
				return errors.New("two leaders")
			}
			return nil
		})
	})
	s.strike()
	s.insist(func() error { return s.other.Break(s.ctx, s.key, id) })
	s.isTold("the term ends", ended)
	s.succeeds(patience, "the next term", next)
}

func stolen(s *scene) {
	l, id := s.holds(s.own), s.holderID()
	s.strike()
	var thief *redislock.Lock
	s.insist(func() (err error) {
		thief, err = s.other.TryLock(s.ctx, s.key, ttl, redislock.WithSteal(id))
		return err
	})
	s.loses(l, redislock.ErrBroken)
	s.insist(thief.Unlock)
}

func releasedByValue(s *scene) {
	l := s.holds(s.own)
	value := l.Value()
	s.strike()
	s.insist(func() error { return s.other.ReleaseValue(s.ctx, s.key, value) })
	s.loses(l, redislock.ErrLost)
}

func inspect(s *scene) {
	holder, id := s.holds(s.other), s.holderID()
	s.strike()
	var info redislock.Info
	s.succeeds(tryBound, "Inspect", func() (err error) {
		info, err = s.own.Inspect(s.ctx, s.key)
		return err
	})
	s.check(len(info.Holders) == 1 && info.Holders[0].ID == id, "Inspect shows %+v", info)
	s.insist(holder.Unlock)
}

func guardPause(s *scene) {
	s.strike()
	s.succeeds(tryBound, "GuardPause", func() error {
		_, err := s.own.GuardPause(s.ctx)
		return err
	})
}

func locks(s *scene) {
	holder := s.holds(s.other)
	s.strike()
	var keys []string
	var failures []error
	// A step scans, and then asks for the keys that it has found.
	s.succeeds(2*callBound*time.Duration(len(s.servers.nodes)), "Locks", func() error {
		for info, err := range s.own.Locks(s.ctx, s.key) {
			if err != nil {
				failures = append(failures, err)
			} else {
				keys = append(keys, info.Key)
			}
		}
		return nil
	})
	allowed := 0
	if s.servers.oneHangs() {
		allowed = 1 // "An error that affects one server is yielded once"
	}
	s.check(len(failures) <= allowed && slices.Equal(keys, []string{s.key}), "Locks yields %q and the errors %v", keys, failures)
	s.insist(holder.Unlock)
}

func leader(s *scene) {
	resign, _ := s.leads(s.other)
	defer resign()
	s.strike()
	var got redislock.Leader
	s.succeeds(tryBound, "Leader", func() (err error) {
		got, err = s.own.Leader(s.ctx, s.key)
		return err
	})
	s.check(got.Value == "here", "Leader returns %+v", got)
}

func leaders(s *scene) {
	resign, _ := s.leads(s.other)
	defer resign()
	var values []string
	watch := s.start(func() error {
		for leader, err := range s.own.Leaders(s.ctx, s.key) {
			values = append(values, leader.Value)
			if err != nil || leader.Token == 0 {
				return err
			}
		}
		return nil
	})
	s.strike()
	resign()
	s.succeeds(patience, "the report that nobody leads", watch)
	s.check(slices.Equal(values, []string{"here", ""}), "Leaders yields %q", values)
}

func breakLock(s *scene) {
	holder, id := s.holds(s.other), s.holderID()
	s.strike()
	s.succeeds(callBound, "Break", func() error { return s.own.Break(s.ctx, s.key, id) })
	s.loses(holder, redislock.ErrBroken)
}

func steal(s *scene) {
	holder, id := s.holds(s.other), s.holderID()
	defer holder.Unlock()
	s.strike()
	l := s.takes(patience, acquire(redislock.WithSteal(id)))
	s.loses(holder, redislock.ErrBroken)
	s.unlocks(l)
}

func releaseValue(s *scene) {
	holder := s.holds(s.other, redislock.WithValue("theirs"))
	s.strike()
	s.succeeds(callBound, "ReleaseValue", func() error { return s.own.ReleaseValue(s.ctx, s.key, "theirs") })
	s.loses(holder, redislock.ErrLost)
}

func resume(s *scene) {
	first := s.holds(s.other)
	handle, value := first.Handle(), first.Value()
	s.succeeds(0, "Detach", first.Detach)
	defer s.insist(func() error { return s.other.ReleaseValue(s.ctx, s.key, value) }) // if Resume is refused
	s.strike()
	s.unlocks(s.takes(tryBound, func(s *scene) (*redislock.Lock, error) { return s.own.Resume(s.ctx, handle, ttl) }))
}

func setLimit(s *scene) {
	permits := s.other.Semaphore(s.key, 1)
	first, err := permits.Acquire(s.ctx, 1, ttl)
	s.check(err == nil, "Acquire before the trouble: %v", err)
	second := s.start(func() error { return permits.Do(s.ctx, 1, ttl, nothing) })
	s.strike()
	s.succeeds(callBound, "SetLimit", func() error { return s.own.Semaphore(s.key, 1).SetLimit(s.ctx, 2) })
	s.succeeds(patience, "the Do that the new limit admits", second)
	s.insist(first.Unlock)
}

func newManager(s *scene) {
	s.strike()
	s.servers.hasEvents.Store(true)
	defer s.servers.hasEvents.Store(false)
	s.succeeds(tryBound, "the constructor", func() error {
		m, err := s.own.newManager(redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
		if err == nil {
			s.start(m.Close)
		}
		if s.topology == cluster && s.servers.oneHangs() {
			return nil // the option asks for events on every master
		}
		return err
	})
}

func shutdown(s *scene) {
	l := s.holds(s.own)
	s.strike()
	stopped := s.start(func() error { return s.own.Shutdown(s.ctx) })
	s.unlocks(l)
	s.succeeds(patience, "Shutdown", stopped)
}

func closeManager(s *scene) {
	holder := s.holds(s.other)
	waiter := s.own.Lock(s.ctx, s.key, ttl)
	s.strike()
	err := s.timed(closeBound, "Close", s.own.Close)
	s.check(err == nil || s.trouble.outlastsClose, "Close failed: %v", err)
	s.check(errors.Is(waiter.Wait().Err, redislock.ErrClosed), "the waiter is told %v", waiter.Wait().Err)
	if err != nil { // Redis finds out that the waiter has left when its connections end, as they do with its process
		s.own.network.each((*conn).cut)
	}
	s.insist(holder.Unlock)
}
