//go:build unix

package doctor

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
)

// handover makes one caller wait for another. Each has its own manager, as two processes would.
func (x *Examination) handover(ctx context.Context, newManager managerFunc) {
	const check = "handover"
	if x.keyDenied {
		x.add("all", check, warning, "not tried, because the user may not lock %s: name its keys, as in --prefix app: or --key app:x", DefaultKey)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, examineWithin)
	defer cancel()
	fail := func(what string, err error) {
		x.add("all", check, bad, "%s: %s", what, output.ForShell.Replace(err.Error()))
	}
	queued := make(chan struct{}, 1)
	await := redislock.WithObserver(redislock.ObserverFunc(func(e redislock.Event) {
		if e.Kind == redislock.EventQueued {
			select {
			case queued <- struct{}{}:
			default:
			}
		}
	}))
	var managers [2]*redislock.LockManager
	for i := range managers {
		m, err := newManager(x.Poll.With(redislock.WithOwner("redislock doctor"), await)...)
		if err != nil {
			fail("cannot create a lock manager", err)
			return
		}
		defer m.Close()
		managers[i] = m
	}
	const ttl = 10 * time.Second
	asked := time.Now()
	first, err := managers[0].Acquire(ctx, x.Key, ttl, redislock.WithAutoRenew(examineWithin))
	if err != nil {
		fail("cannot acquire", err)
		return
	}
	defer first.Unlock()
	second := managers[1].Lock(ctx, x.Key, ttl)
	defer second.Unlock()
	select {
	case <-queued:
	case <-second.Settled():
	}
	select {
	case <-second.Settled():
		// On a slow machine, the first holder may have looked for its key on the other server by now, and found it gone.
		vanished := time.Since(asked) < ttl && !errors.Is(first.Err(), redislock.ErrBroken)
		if second.Wait().OK() && (first.Err() == nil || vanished) {
			x.add("all", check, bad, "two callers held the lock at once, so their connections do not see the same keys: "+
				"connect to one master, not to a load balancer in front of several")
			return
		}
	default:
	}
	began := time.Now()
	if err := first.Unlock(); err != nil {
		fail("cannot release", err)
		return
	}
	if r := second.Wait(); !r.OK() {
		fail("cannot wait", r.Err)
		return
	}
	if second.Token() <= first.Token() {
		x.add("all", check, bad, "the fencing token %d followed %d: the server has lost the fence and its clock went back, "+
			"or a proxy spreads keys over independent servers. Connect to one master", second.Token(), first.Token())
		return
	}
	x.add("all", check, good, "%v from the release to the next holder", time.Since(began).Round(10*time.Microsecond))
}
