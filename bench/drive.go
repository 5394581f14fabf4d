package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A guard stands beside a key. It is touched only by who holds the key's lock, and
// so finds out if two do.
type guard struct {
	holders  atomic.Int32
	process  atomic.Int32 // of its last holder
	released atomic.Int64 // when its last holder began to release it
	_        [64 - 16]byte
}

// A claim is what one caller acquires again and again.
type claim struct {
	what    string // "read", if callers want different things
	process int32  // of the caller, by number
	keys    []int  // by number
	takes   int    // how much of each key's room
	acquire func(ctx context.Context) (release func() error, err error)
}

// A tally holds the measurements of one caller. Only that caller uses it while it runs.
type tally struct {
	acquired int
	settled  int             // of these, when the line had formed
	crossed  int             // and those that another process had had last
	called   time.Duration   // when the caller's last call began
	last     time.Duration   // when the caller finished
	hung     bool            // the caller did not return by itself
	acquire  []time.Duration // from the call to holding the lock
	pair     []time.Duration // from the call to the release's answer; a hung caller's last entry is partial
	handoff  []time.Duration // from the release's start to the next holder's return, if it was waiting by then
	err      error
}

// A drive is callers who acquire and release, as fast as they can.
type drive struct {
	peers  []peer
	use    use
	guards []guard
	names  []string
	claims []claim       // of each caller
	room   int           // in each key
	hold   time.Duration // how long a caller holds a lock
	formed time.Duration // when the lines are taken to have formed
	opened atomic.Int64  // when startInLine let go of the key

	patience time.Duration // with callers, after all were told to stop
	giveUp   func()        // is called when it ends, if not nil
}

func newDrive(peers []peer, u use) *drive {
	d := &drive{peers: peers, use: u, guards: make([]guard, u.keys), room: 1, patience: patience}
	for i := range u.keys {
		d.names = append(d.names, fmt.Sprint("key", i))
	}
	for i := range u.callers {
		p, key := peers[i%len(peers)], i*u.keys/u.callers
		d.claims = append(d.claims, claim{process: int32(i % len(peers)), keys: []int{key}, takes: 1, acquire: func(ctx context.Context) (func() error, error) {
			return p.Acquire(ctx, d.names[key])
		}})
	}
	return d
}

// now is on the monotonic clock.
func now() time.Duration { return time.Since(processStart) }

// patience is how long a caller may take after all were told to stop. Where
// wake-ups get lost, some would wait for ever for a key that nobody holds.
const patience = 2 * time.Second

// run lets the callers work for a span, and returns their tallies and how long it
// took until the last of them was done, those that hung left out.
func (d *drive) run(ctx context.Context, span time.Duration) ([]tally, time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tallies := make([]tally, d.use.callers)
	room := int(span.Seconds()*float64(1<<20))/d.use.callers + 1024
	for i := range tallies {
		tallies[i].acquire = make([]time.Duration, 0, room)
		tallies[i].pair = make([]time.Duration, 0, room)
		if d.use.contended() {
			tallies[i].handoff = make([]time.Duration, 0, room)
		}
	}
	var (
		stop    atomic.Bool
		over    atomic.Bool // the patience has ended
		callers sync.WaitGroup
	)
	work := func(i int) {
		t := &tallies[i]
		for again := true; again; again = t.err == nil && !stop.Load() { // once at least, on a busy machine too
			t.err = d.once(ctx, &d.claims[i], t, &over)
		}
		if over.Load() && t.err != nil {
			t.hung, t.err = true, nil
			t.pair = append(t.pair, now()-t.called)
		} else {
			t.last = now()
		}
	}
	var (
		began time.Duration
		err   error
	)
	if d.use.shuffled {
		began, err = d.startInLine(ctx, &callers, work)
	} else {
		began = d.startAtOnce(&callers, work, span/20)
	}
	if err != nil {
		cancel()
		callers.Wait()
		return []tally{{err: err}}, span
	}
	stopping := time.AfterFunc(span, func() { stop.Store(true) })
	defer stopping.Stop()
	giveUp := time.AfterFunc(span+d.patience, func() {
		over.Store(true)
		cancel()
		if d.giveUp != nil {
			d.giveUp()
		}
	})
	defer giveUp.Stop()
	callers.Wait()
	took := span // at least, even if all hang
	for _, t := range tallies {
		took = max(took, t.last-began)
	}
	return tallies, took
}

// startAtOnce starts all callers, and returns when that was. The lines are taken to have formed after the time given.
func (d *drive) startAtOnce(callers *sync.WaitGroup, work func(caller int), forming time.Duration) time.Duration {
	begin := make(chan struct{})
	for i := range d.claims {
		callers.Go(func() {
			<-begin
			work(i)
		})
	}
	began := now()
	d.formed = began + forming
	close(begin)
	return began
}

// startInLine holds the key while the callers come to it one by one, in a random order. It returns when it let go.
func (d *drive) startInLine(ctx context.Context, callers *sync.WaitGroup, work func(caller int)) (time.Duration, error) {
	release, err := d.claims[0].acquire(ctx)
	if err != nil {
		return 0, err
	}
	for _, i := range rand.Perm(len(d.claims)) {
		callers.Go(func() { work(i) })
		time.Sleep(apart)
	}
	began := now()
	d.opened.Store(int64(began))
	return began, release()
}

// once acquires and releases what the caller claims. The pair does not count if over is set by then.
func (d *drive) once(ctx context.Context, c *claim, t *tally, over *atomic.Bool) error {
	called := now()
	t.called = called
	release, err := c.acquire(ctx)
	held := now()
	if err != nil {
		return fmt.Errorf("acquire: %w", err)
	}
	called = max(called, time.Duration(d.opened.Load())) // the time of lining up is the benchmark's own
	for _, key := range c.keys {
		if d.guards[key].holders.Add(int32(c.takes)) > int32(d.room) {
			return fmt.Errorf("too many hold %s at the same time", d.names[key])
		}
	}
	if d.guards[c.keys[0]].process.Swap(c.process) != c.process {
		t.crossed++
	}
	if held >= d.formed {
		t.settled++
	}
	t.acquire = append(t.acquire, held-called)
	if released := time.Duration(d.guards[c.keys[0]].released.Load()); released > called {
		t.handoff = append(t.handoff, held-released)
	}
	if d.hold > 0 {
		time.Sleep(d.hold)
	}
	for _, key := range c.keys {
		d.guards[key].holders.Add(-int32(c.takes))
		d.guards[key].released.Store(int64(now()))
	}
	if err := release(); err != nil {
		return fmt.Errorf("release: %w", err)
	}
	if over.Load() {
		return errLate
	}
	t.acquired++
	t.pair = append(t.pair, now()-called)
	return nil
}

// errLate is what becomes of a pair that was done only when all was over.
var errLate = errors.New("too late")

// pairs returns how long it took from the call to the release's answer, sorted.
func pairs(tallies []tally) (all []time.Duration) {
	for _, t := range tallies {
		all = append(all, t.pair...)
	}
	slices.Sort(all)
	return all
}

// sum adds up the tallies, and returns the error of the first who had one.
func sum(tallies []tally) (acquired int, acquire, handoff []time.Duration, err error) {
	for _, t := range tallies {
		if t.err != nil && err == nil {
			err = t.err
		}
		acquired += t.acquired
		acquire = append(acquire, t.acquire...)
		handoff = append(handoff, t.handoff...)
	}
	slices.Sort(acquire)
	slices.Sort(handoff)
	return acquired, acquire, handoff, err
}

// each adds what became of each sort of claim: how many were served in a second, and how
// long it took at most, the release included.
func (d *drive) each(f figures, tallies []tally, took time.Duration) {
	for i, t := range tallies {
		if what := d.claims[i].what; what != "" {
			f[what+"s/s"] += float64(t.acquired) / took.Seconds()
			f[what+"-max-ms"] = max(f[what+"-max-ms"], millis(slices.Max(append(t.pair, 0))))
		}
	}
}

// crossings returns how often a key went from one process to another.
func crossings(tallies []tally) (n int) {
	for _, t := range tallies {
		n += t.crossed
	}
	return n
}

// hung returns how many callers did not come back.
func hung(tallies []tally) (n int) {
	for _, t := range tallies {
		if t.hung {
			n++
		}
	}
	return n
}

// spread returns by how much the most served caller was served more often than the
// least served one, and what part that is of everybody's equal share. It counts
// from when all have come: until then, the first have the key to themselves.
func spread(tallies []tally) (n int, share float64) {
	least, most, all := tallies[0].settled, tallies[0].settled, 0
	for _, t := range tallies {
		least, most = min(least, t.settled), max(most, t.settled)
		all += t.settled
	}
	if all == 0 {
		return 0, 0
	}
	return most - least, float64(most-least) / (float64(all) / float64(len(tallies)))
}
