package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
)

// A load is an open loop: requests arrive at random, as a Poisson process, however slowly earlier ones are served. Each
// has a goroutine and a context of its own, goes to a random peer, and holds one or two keys for a while.
type load struct {
	rate    float64 // requests per second
	hotRate float64 // those of them that go to the hot keys; the others have a key each
	hotKeys int
	inPairs bool   // a request for hot keys wants two of them at once
	prefix  string // of the hot keys, for loads that share a server

	hold     time.Duration // or until the deadline
	deadline time.Duration // of a request; 0: requestTimeout
	maxWait  time.Duration // for its keys; 0: until the deadline
	byDo     bool          // a doer gets the work as a function; only for one key, and without maxWait
}

// requestTimeout is the usual deadline of a request's context.
const requestTimeout = 3 * time.Second

// A request is one arrival, and what became of it.
type request struct {
	at      time.Duration // since the load began
	process int
	keys    []string
	guards  []*atomic.Int32 // of hot keys: how many have held each

	wait     time.Duration // from its arrival to holding the lock, or to giving up
	acquired bool
	finished bool // its hold ended before its deadline
	timedOut bool
	err      error
}

// plan draws the requests of a span. A seed gives each library the same arrivals, and keys that no other seed has.
func (l load) plan(seed uint64, processes int, span time.Duration) (all []request) {
	random := rand.New(rand.NewPCG(seed, 0))
	guards := make([]atomic.Int32, l.hotKeys)
	for at := time.Duration(0); ; {
		if at += time.Duration(random.ExpFloat64() / l.rate * float64(time.Second)); at >= span {
			return all
		}
		r := request{at: at, process: random.IntN(processes)}
		if random.Float64()*l.rate < l.hotRate {
			for _, i := range l.drawHotKeys(random) {
				r.keys, r.guards = append(r.keys, fmt.Sprint(l.prefix, "hot", i)), append(r.guards, &guards[i])
			}
		} else {
			r.keys = []string{fmt.Sprint("free", seed, "-", len(all))}
		}
		all = append(all, r)
	}
}

// drawHotKeys returns the numbers of the hot keys that a request wants.
func (l load) drawHotKeys(random *rand.Rand) []int {
	if l.inPairs {
		return random.Perm(l.hotKeys)[:2]
	}
	return []int{random.IntN(l.hotKeys)}
}

// play is like offer, and fails if a request does.
func (l load) play(ctx context.Context, peers []peer, requests []request) error {
	err := l.offer(ctx, peers, requests)
	for _, r := range requests {
		if r.err != nil {
			return r.err
		}
	}
	return err
}

// offer starts each request at its time, and returns when all have ended.
func (l load) offer(ctx context.Context, peers []peer, requests []request) error {
	alarm, err := newAlarm()
	if err != nil {
		return err
	}
	defer alarm.Close()
	var running sync.WaitGroup
	began := now()
	for i := range requests {
		r := &requests[i]
		if err = alarm.sleep(began + r.at - now()); err != nil {
			break
		}
		arrived := now()
		running.Go(func() { l.serve(ctx, peers[r.process], r, arrived) })
	}
	running.Wait()
	return err
}

func (l load) serve(ctx context.Context, p peer, r *request, arrived time.Duration) {
	deadline := cmp.Or(l.deadline, requestTimeout)
	maxWait := cmp.Or(l.maxWait, deadline)
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	onAnswer := func(err error) (acquired bool) { // records the wait, and works if it has ended with the keys
		r.wait, r.acquired = now()-arrived, err == nil
		if err != nil {
			if r.timedOut = r.wait >= maxWait || errors.Is(err, redislock.ErrNotAcquired); !r.timedOut {
				r.err = fmt.Errorf("acquire: %w", err)
			}
		} else if r.wait < deadline {
			r.work(l.hold, arrived+deadline)
		}
		return r.acquired
	}
	if d, ok := p.(doer); ok && l.byDo {
		err := d.Do(ctx, r.keys[0], func() error {
			if onAnswer(nil); !r.finished {
				<-ctx.Done() // which ends a moment after the request's deadline, as it was made after the arrival
				return ctx.Err()
			}
			return nil
		})
		if !r.acquired {
			onAnswer(err)
		} else if r.finished && err != nil {
			r.err = fmt.Errorf("do: %w", err)
		}
	} else if release, err := acquire(ctx, p, r.keys); onAnswer(err) {
		if err := release(); err != nil {
			r.err = fmt.Errorf("release: %w", err)
		}
	}
}

// work holds the keys for a span, or until the deadline. Only work that finishes must have had them to itself:
// rueidislock releases at the deadline, so the next holder may begin before this goroutine wakes.
func (r *request) work(span, deadline time.Duration) {
	turns := make([]int32, len(r.guards))
	for i, guard := range r.guards {
		turns[i] = guard.Add(1)
	}
	time.Sleep(min(span, deadline-now()))
	var shared error
	for i, guard := range r.guards {
		if guard.Load() != turns[i] {
			shared = fmt.Errorf("too many hold %s at the same time", r.keys[i])
		}
	}
	if r.finished = now() < deadline; r.finished {
		r.err = shared
	}
}

// waits returns how long the requests for hot keys and for free ones waited, sorted, and how many timed out.
func waits(requests []request) (hot, free []time.Duration, timedOut int) {
	for _, r := range requests {
		if r.guards != nil {
			hot = append(hot, r.wait)
		} else {
			free = append(free, r.wait)
		}
		if r.timedOut {
			timedOut++
		}
	}
	slices.Sort(hot)
	slices.Sort(free)
	return hot, free, timedOut
}
