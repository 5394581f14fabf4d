package asynqlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"
)

// turn is how long tasks may wait for places before the workers make way. A task that is put back returns at asynq's
// next check, by default every 5 s, and idle workers notice it within 1.5 s. So a turn that began with one check is
// over just before the second next, which brings the rest of the backlog back without a long pause.
const turn = 8400 * time.Millisecond

const (
	slowTask   = 3 * turn               // the pause until asynq's next check is small beside such a task
	busyCycle  = 45 * time.Second       // from one turn to the next, if no worker is ever idle
	idleWorker = 400 * time.Millisecond // a worker that gets no task for so long has found the queue empty
)

// errMakesWay is the cause for a task that is put back because the turn is over.
var errMakesWay = errors.New("the workers make way for other tasks")

// A backlog decides which tasks wait in their workers when their room is full, and which are put back.
//
// If all were put back, the places would be idle until asynq's next check. If all waited, they would fill the workers,
// and keep the tasks behind them waiting. So tasks wait for a turn, as many as their places can serve in that time. Then
// all are put back until a worker finds asynq's queues empty, and the next turn begins.
type backlog struct {
	mu    sync.Mutex
	began time.Time // when the turn began
	freed time.Time // since when a worker is free, or zero
	lines map[string]*line
}

// A line has this process's waiters for a key whose room was full lately.
type line struct {
	waiting       int
	created, used time.Time
	took          time.Duration // moving average of the key's tasks; 0 until one has ended here
}

// serves reports whether n places can serve a task in one turn, behind that many others.
func (l *line) serves(ahead, n int) bool {
	pace := cmp.Or(l.took, time.Since(l.created))
	return pace < slowTask && pace*time.Duration(ahead) < turn*time.Duration(n)
}

// arrive notes that a worker has got a task.
func (b *backlog) arrive() {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasIdle := !b.freed.IsZero() && time.Since(b.freed) > idleWorker
	b.freed = time.Time{}
	if wasIdle || time.Since(b.began) > busyCycle {
		b.began = time.Now()
		maps.DeleteFunc(b.lines, func(_ string, l *line) bool { return l.waiting == 0 && time.Since(l.used) > time.Minute })
	}
}

// putBack notes that a task leaves its worker without having run.
func (b *backlog) putBack() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.freed = cmp.Or(b.freed, time.Now())
}

// finish notes that a task leaves its worker, having run since begun.
func (b *backlog) finish(key string, begun time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.freed = cmp.Or(b.freed, time.Now())
	if l := b.lines[key]; l != nil {
		took := max(time.Since(begun), time.Millisecond)
		l.took = (3*cmp.Or(l.took, took) + took) / 4
	}
}

// enter takes a seat, and waits for one if that helps to keep the places busy.
func (b *backlog) enter(ctx context.Context, r room) (seat, error) {
	s, err := r.tryEnter(ctx)
	if !errors.Is(err, errFull) {
		return s, err
	}
	l, ahead, err := b.join(r)
	if err != nil {
		return seat{}, err
	}
	defer b.leave(l)
	patience := turn
	if deadline, ok := ctx.Deadline(); ok { // the task needs its time for its work
		patience = min(patience, time.Until(deadline)/10)
	}
	waiting, giveUp := context.WithTimeout(ctx, patience)
	defer giveUp()
	if ahead > 0 { // the task may have joined before it was known that the line is slow
		defer time.AfterFunc(turn*time.Duration(r.n)/time.Duration(ahead), func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			if !l.serves(ahead, r.n) {
				giveUp()
			}
		}).Stop()
	}
	s, err = r.enter(waiting)
	if err != nil && waiting.Err() != nil {
		return s, r.full()
	}
	return s, err
}

// join adds a waiter to the line of a full room, or returns why the task is to be put back.
func (b *backlog) join(r room) (l *line, ahead int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.began) > turn {
		return nil, 0, fmt.Errorf("%w; %w", r.full(), errMakesWay)
	}
	if b.lines[r.key] == nil {
		b.lines[r.key] = &line{created: time.Now()}
	}
	l = b.lines[r.key]
	l.used = time.Now()
	if !l.serves(l.waiting, r.n) {
		return nil, 0, r.full()
	}
	l.waiting++
	return l, l.waiting - 1, nil
}

func (b *backlog) leave(l *line) {
	b.mu.Lock()
	defer b.mu.Unlock()
	l.waiting--
}
