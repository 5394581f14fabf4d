package lock

import (
	"context"
	"fmt"
	"slices"

	"github.com/redislock/redislock/internal/errs"
)

// A ctxWatch ends the waits of locks when their contexts end. Consecutive calls whose contexts end together share one
// watch, because listening to a context takes a third as much memory as all the rest of a waiter.
//
// A worker that locks in a loop would begin and end a watch for every call. So a context that comes again and again
// gets a standing watch, which goes on listening between calls. It keeps only the Done channel, because frameworks
// reuse a context's memory once their request is over.
//
// Invariants: a lock is in a watch only while it waits. A watch listens only while it has locks, or is the latest one
// and stands. No lock joins a watch that has seen its context end. A watch is guarded by the manager's mutex.
type ctxWatch struct {
	stop   func() bool
	locks  []*Lock  // in the order in which they came
	one    [1]*Lock // backs locks while there is only one
	stands bool
}

// ctxWatches is what a manager remembers of the context of its latest call.
type ctxWatches struct {
	done   <-chan struct{} // its Done channel
	latest *ctxWatch       // listens to done; nil if that watch has ended
	ended  int             // how many watches for done have ended in a row
}

// standAfter is how many watches a context has had before it gets a standing one, which costs a goroutine.
const standAfter = 8

// maxPerCtxWatch limits the locks in a watch, and so how long the mutex is held when a context ends.
const maxPerCtxWatch = 64

// watchContext makes the wait of a lock end with ctx.
func (table *Table) watchContext(ctx context.Context, l *Lock) {
	done := ctx.Done()
	if done == nil {
		return
	}
	vs := &table.ctxWatches
	// A TryLock may outlast Close, which waits for standing watches. So it never joins one.
	if vs.done != done || l.Try || vs.latest != nil && len(vs.latest.locks) == maxPerCtxWatch {
		vs.forget()
		vs.done = done
	}
	if vs.latest == nil {
		vs.latest = table.beginCtxWatch(ctx, vs.ended >= standAfter)
	}
	l.ctxWatch = vs.latest
	l.ctxWatch.locks = append(l.ctxWatch.locks, l)
}

// beginCtxWatch starts to listen to a context.
func (table *Table) beginCtxWatch(ctx context.Context, stands bool) *ctxWatch {
	v := &ctxWatch{stands: stands}
	v.locks = v.one[:0]
	if !stands {
		v.stop = context.AfterFunc(ctx, func() { table.contextEnded(v) })
		return v
	}
	done, stopped := ctx.Done(), make(chan struct{})
	v.stop = func() bool { close(stopped); return true }
	table.Running.Go(func() {
		select {
		case <-done:
			table.contextEnded(v)
		case <-stopped:
		}
	})
	return v
}

// forget lets no more locks join the latest watch, which therefore ends with its last lock.
func (vs *ctxWatches) forget() {
	if v := vs.latest; v != nil && len(v.locks) == 0 {
		v.stop()
	}
	*vs = ctxWatches{}
}

// unwatchContext stops watching the lock's context.
func (l *Lock) unwatchContext() {
	vs, v := &l.table.ctxWatches, l.ctxWatch
	if v == nil {
		return
	}
	l.ctxWatch = nil
	if len(v.locks) > 1 {
		at := slices.Index(v.locks, l)
		v.locks = slices.Delete(v.locks, at, at+1)
		return
	}
	v.locks[0], v.one[0], v.locks = nil, nil, v.locks[:0]
	if v == vs.latest {
		if v.stands {
			return
		}
		vs.latest = nil
		vs.ended++
	}
	v.stop()
}

// contextEnded ends the waits of all locks in a watch. The caller does not hold the mutex.
func (table *Table) contextEnded(v *ctxWatch) {
	table.Mu.Lock()
	defer table.Exit()
	if v == table.ctxWatches.latest {
		table.ctxWatches.forget()
	}
	for len(v.locks) > 0 { // one that gives up may take others with it
		l := v.locks[0]
		l.unwatchContext()
		if l.state == Waiting {
			l.missTurn(errs.FromContext(l.Ctx(), l.InRedis().Failure()))
		}
	}
}

// limitWait makes the wait end with its context, or after WithWaitTimeout, until endWait is called.
func (l *Lock) limitWait() {
	l.table.watchContext(l.Ctx(), l)
	if l.Options.Wait > 0 {
		timer := l.table.Mu.After(l.Options.Wait, l.waitTimedOut)
		l.atEndOfWait(func() { timer.Stop() })
	}
}

func (l *Lock) waitTimedOut() {
	if l.state != Waiting {
		return
	}
	reasons := []error{errs.ErrNotAcquired, fmt.Errorf("its turn did not come within %v", l.Options.Wait)}
	if asked := l.InRedis(); asked.Failure() != nil {
		reasons = append(reasons, asked.Failure())
	} else if p := asked.Driver.Progress(); p.Asking && !p.Waits && l.Line.Contended.IsZero() {
		reasons = append(reasons, errs.ErrNoAnswer) // nobody has said that the key is taken
	}
	l.missTurn(errs.Causes(reasons...))
}

// missTurn abandons a lock whose context or wait timeout ended before its turn came. If the key is known to be taken, the
// error names the holder.
func (l *Lock) missTurn(reason error) {
	table := l.table
	switch ln := l.Line; {
	case l.extras().refusal != nil: // it was about to be told why it fails
		l.Abandon(l.extras().refusal)
	case l.Try, ln.Contended.IsZero() && ln.Holder == nil:
		l.Abandon(reason)
	default:
		table.notifier.Refuse(&l.Lease, reason)
	}
}

func (l *Lock) endWait() {
	l.unwatchContext()
	if waitEnded := l.extras().waitEnded; waitEnded != nil {
		l.extra.waitEnded = nil
		waitEnded()
	}
}
