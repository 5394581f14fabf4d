package troubles

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// This file plays every call that acquires under the troubles that no call gets through, and reads its error with the
// switch of the README.

type verdict string

const (
	done        verdict = "done"
	unavailable verdict = "unavailable"
	taken       verdict = "taken"
	failed      verdict = "failed"
)

func verdictOf(err error) verdict {
	switch {
	case err == nil:
		return done
	case errors.Is(err, redislock.ErrUnavailable):
		return unavailable
	case errors.Is(err, redislock.ErrNotAcquired):
		return taken
	default:
		return failed
	}
}

// An attempt is the arguments of a call that acquires.
type attempt struct {
	ctx  context.Context
	m    *redislock.LockManager
	key  string
	fn   work
	opts []redislock.LockOption
}

func (a attempt) keys() []string { return []string{a.key, "{b}" + a.key} }

type acquisition struct {
	call              func(a attempt) error
	runs, notInQuorum bool
	campaigns         bool // it takes no WithWaitTimeout
}

func errorOf(_ *redislock.Lock, err error) error { return err }

var acquisitions = map[string]acquisition{
	"LockManager.Lock":       {call: func(a attempt) error { return a.m.Lock(a.ctx, a.key, ttl, a.opts...).Wait().Err }},
	"LockManager.LockAll":    {call: func(a attempt) error { return a.m.LockAll(a.ctx, a.keys(), ttl, a.opts...).Wait().Err }},
	"LockManager.Acquire":    {call: func(a attempt) error { return errorOf(a.m.Acquire(a.ctx, a.key, ttl, a.opts...)) }},
	"LockManager.TryLock":    {call: func(a attempt) error { return errorOf(a.m.TryLock(a.ctx, a.key, ttl)) }},
	"LockManager.TryLockAll": {call: func(a attempt) error { return errorOf(a.m.TryLockAll(a.ctx, a.keys(), ttl)) }},
	"LockManager.Do":         {runs: true, call: func(a attempt) error { return a.m.Do(a.ctx, a.key, ttl, a.fn, a.opts...) }},
	"LockManager.DoAll":      {runs: true, call: func(a attempt) error { return a.m.DoAll(a.ctx, a.keys(), ttl, a.fn, a.opts...) }},
	"LockManager.Lead":       {runs: true, campaigns: true, call: func(a attempt) error { return a.m.Lead(a.ctx, a.key, ttl, a.fn) }},
	"LockManager.Elector":    {campaigns: true, call: func(a attempt) error { return a.m.Elector(a.key, ttl).Run(a.ctx) }},
	"LockManager.TryDo": {runs: true, call: func(a attempt) error {
		ran, err := a.m.TryDo(a.ctx, a.key, ttl, a.fn)
		if !ran && err == nil {
			return redislock.ErrNotAcquired
		}
		return err
	}},
	"Once": {runs: true, call: func(a attempt) error {
		missing := func(context.Context) (int, bool, error) { return 0, false, nil }
		_, err := redislock.Once(a.ctx, a.m, a.key, ttl, missing, func(ctx context.Context) (int, error) { return 1, a.fn(ctx) }, a.opts...)
		return err
	}},
	"LockManager.RLock":    {notInQuorum: true, call: func(a attempt) error { return a.m.RLock(a.ctx, a.key, ttl, a.opts...).Wait().Err }},
	"LockManager.TryRLock": {notInQuorum: true, call: func(a attempt) error { return errorOf(a.m.TryRLock(a.ctx, a.key, ttl)) }},
	"LockManager.RDo":      {notInQuorum: true, runs: true, call: func(a attempt) error { return a.m.RDo(a.ctx, a.key, ttl, a.fn, a.opts...) }},
	"Semaphore.Acquire": {notInQuorum: true, call: func(a attempt) error {
		return errorOf(a.m.Semaphore(a.key, 2).Acquire(a.ctx, 1, ttl, a.opts...))
	}},
	"Semaphore.TryAcquire": {notInQuorum: true, call: func(a attempt) error {
		return errorOf(a.m.Semaphore(a.key, 2).TryAcquire(a.ctx, 1, ttl))
	}},
	"Semaphore.Do": {notInQuorum: true, runs: true, call: func(a attempt) error {
		return a.m.Semaphore(a.key, 2).Do(a.ctx, 1, ttl, a.fn, a.opts...)
	}},
}

func TestVerdictsHaveEveryCallThatAcquires(t *testing.T) {
	hasItsLock := []string{"Lock.Extend", "LockManager.Resume"}
	for name, signature := range publicCalls(t) {
		takesTTL := slices.ContainsFunc(signature.Params.List, func(p *ast.Field) bool { return len(p.Names) > 0 && p.Names[0].Name == "ttl" })
		_, listed := acquisitions[name]
		assert.Equal(t, takesTTL && !slices.Contains(hasItsLock, name), listed, "whether %s is in acquisitions", name)
	}
}

var outages = map[string]func(*world){
	"frozen": func(w *world) {
		for _, n := range w.servers.nodes {
			n.hung.Store(true)
		}
	},
	"gone": func(w *world) {
		w.own.network.each(func(c *conn) { _ = c.Close() })
		for _, n := range w.servers.nodes {
			n.gone.Store(true)
		}
	},
	"LOADING": func(w *world) { w.servers.outage.Store(new("LOADING Redis is loading the dataset in memory")) },
}

const verdictWait = 3 * time.Second

// bounded runs a call whose wait ends by WithWaitTimeout, or else by its context.
func (c acquisition) bounded(w *world, key string, byOption bool) error {
	a := attempt{ctx: w.ctx, m: w.own.LockManager, key: key, fn: func(context.Context) error { return errors.New("the function ran") }}
	if byOption {
		a.opts = append(a.opts, redislock.WithWaitTimeout(verdictWait))
	} else {
		var cancel func()
		a.ctx, cancel = context.WithTimeout(a.ctx, verdictWait)
		defer cancel()
	}
	return c.call(a)
}

// eachAcquisition plays all calls that the world's topology has at once, each with a key of its own.
func eachAcquisition(t *testing.T, kind topology, play func(t *testing.T, w *world, cells map[string]acquisition)) {
	runtime.GC() // see play
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		w, end := newWorld(t, kind, trouble{})
		defer end()
		cells := make(map[string]acquisition)
		for name, c := range acquisitions {
			if kind != quorum || !c.notInQuorum {
				cells["{a}"+name] = c
			}
		}
		play(t, w, cells)
	})
}

func requireVerdicts(t *testing.T, w *world, cells map[string]acquisition, byOption bool, want verdict) {
	results := make(map[string]func() error)
	for key, c := range cells {
		results[key] = (&scene{world: w}).start(func() error { return c.bounded(w, key, byOption && !c.campaigns) })
	}
	for key, result := range results {
		err := result()
		assert.Equal(t, want, verdictOf(err), "%s: %v", key, err)
		if want == unavailable {
			assert.NotErrorAs(t, err, new(*redislock.HeldError), key)
		}
	}
}

// A manager remembers the holder that it has seen last, and must not name it for a key that is free by now.
func TestVerdictFollowsRedissLatestWord(t *testing.T) {
	for _, kind := range topologies {
		for name, begin := range outages {
			for _, byOption := range []bool{false, true} {
				t.Run(fmt.Sprint(kind, "/", name, "/WithWaitTimeout=", byOption), func(t *testing.T) {
					eachAcquisition(t, kind, func(t *testing.T, w *world, cells map[string]acquisition) {
						var holders []*redislock.Lock
						for key := range cells {
							l, err := w.other.Acquire(w.ctx, key, ttl)
							require.NoError(t, err)
							holders = append(holders, l)
						}
						requireVerdicts(t, w, cells, byOption, taken)
						for _, l := range holders {
							require.NoError(t, l.Unlock())
						}
						begin(w)
						requireVerdicts(t, w, cells, byOption, unavailable)
						requireVerdicts(t, w, cells, byOption, unavailable)
					})
				})
			}
		}
	}
}

// Each campaign of Lead is a new call, and the context may end before the latest has had an answer.
func TestVerdictOfLeadAtEveryMomentOfAnOutage(t *testing.T) {
	eachAcquisition(t, quorum, func(t *testing.T, w *world, _ map[string]acquisition) {
		w.own.network.roundTrip.Store(int64(30 * time.Millisecond))
		require.NoError(t, w.own.Do(w.ctx, "{a}earlier", ttl, nothing))
		outages["LOADING"](w)
		var results []func() error
		for i := range 50 {
			results = append(results, (&scene{world: w}).start(func() error {
				ctx, cancel := context.WithTimeout(w.ctx, time.Second+time.Duration(i)*10*time.Millisecond)
				defer cancel()
				return w.own.Lead(ctx, fmt.Sprint("{a}", i), ttl, nothing)
			}))
		}
		for _, result := range results {
			err := result()
			assert.Equal(t, unavailable, verdictOf(err), err)
		}
	})
}

// A caller that tries again after ErrUnavailable, or skips its work after ErrNotAcquired, relies on the function not having begun.
func TestVerdictOnceTheFunctionHasBegun(t *testing.T) {
	for _, kind := range topologies {
		for name, begin := range outages {
			for _, want := range []verdict{done, failed} {
				t.Run(fmt.Sprint(kind, "/", name, "/", want), func(t *testing.T) {
					eachAcquisition(t, kind, func(t *testing.T, w *world, cells map[string]acquisition) {
						struck := make(chan struct{})
						fn := func(ctx context.Context) error {
							<-struck
							if want == done {
								return nil
							}
							return w.own.Do(ctx, "{a}nested", ttl, nothing, redislock.WithWaitTimeout(verdictWait))
						}
						results := make(map[string]func() error)
						for key, c := range cells {
							if c.runs {
								results[key] = (&scene{world: w}).start(func() error { return c.call(attempt{ctx: w.ctx, m: w.own.LockManager, key: key, fn: fn}) })
							}
						}
						settle()
						begin(w)
						close(struck)
						for key, result := range results {
							err := result()
							assert.Equal(t, want, verdictOf(err), "%s: %v", key, err)
						}
					})
				})
			}
		}
	}
}

func TestVerdictOfAFullQueue(t *testing.T) {
	for _, kind := range topologies {
		t.Run(string(kind), func(t *testing.T) {
			eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
				m, err := w.own.newManager(redislock.WithMaxQueue(1))
				require.NoError(t, err)
				defer m.Close()
				_, err = w.other.Acquire(w.ctx, "{a}key", ttl)
				require.NoError(t, err)
				m.Lock(w.ctx, "{a}key", ttl)
				settle()
				err = m.Do(w.ctx, "{a}key", ttl, nothing)
				require.ErrorIs(t, err, redislock.ErrQueueFull)
				require.Equal(t, taken, verdictOf(err))

				outages["frozen"](w)
				time.Sleep(verdictWait)
				err = m.Do(w.ctx, "{a}key", ttl, nothing)
				require.ErrorIs(t, err, redislock.ErrQueueFull)
				require.Equal(t, unavailable, verdictOf(err))
			})
		})
	}
}

func TestVerdictOfALeaderWhoseNextCampaignFails(t *testing.T) {
	eachAcquisition(t, single, func(t *testing.T, w *world, _ map[string]acquisition) {
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		err := w.own.Lead(ctx, "{a}key", 3*time.Second, func(term context.Context) error {
			outages["LOADING"](w)
			<-term.Done()
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, failed, verdictOf(err), err)
	})
}

// Between two of a manager's own holders, its waiters have only a request in flight. That is no outage.
func TestVerdictOnAKeyThatOneManagerKeepsBusy(t *testing.T) {
	for _, kind := range topologies {
		for name, opts := range map[string][]redislock.Option{"default": nil, "polling": {redislock.WithPolling(50 * time.Millisecond)}} {
			t.Run(fmt.Sprint(kind, "/", name), func(t *testing.T) {
				eachAcquisition(t, kind, func(t *testing.T, w *world, _ map[string]acquisition) {
					m, err := w.own.newManager(opts...)
					require.NoError(t, err)
					defer m.Close()
					w.own.network.roundTrip.Store(int64(30 * time.Millisecond))
					require.NoError(t, m.Do(w.ctx, "{a}earlier", ttl, nothing))
					var results []func() error
					for range 60 {
						results = append(results, (&scene{world: w}).start(func() error {
							ctx, cancel := context.WithTimeout(w.ctx, 400*time.Millisecond)
							defer cancel()
							return m.Do(ctx, "{a}key", ttl, nothing)
						}))
						time.Sleep(7 * time.Millisecond)
					}
					for _, result := range results {
						err := result()
						assert.Contains(t, []verdict{done, taken}, verdictOf(err), err)
					}
				})
			})
		}
	}
}

func TestVerdictOfAReaderBehindAnotherOnASlowRedis(t *testing.T) {
	eachAcquisition(t, single, func(t *testing.T, w *world, _ map[string]acquisition) {
		settle()
		w.own.network.roundTrip.Store(int64(400 * time.Millisecond))
		first := w.own.RLock(w.ctx, "{a}key", ttl)
		time.Sleep(200 * time.Millisecond)
		brief, cancel := context.WithTimeout(w.ctx, 300*time.Millisecond)
		defer cancel()
		err := w.own.RLock(brief, "{a}key", ttl).Wait().Err
		require.Equal(t, unavailable, verdictOf(err), err)
		require.NoError(t, first.Wait().Err)
	})
}
