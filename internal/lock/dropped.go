package lock

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// A manager that the program has dropped without Close would keep its goroutines and a connection for ever. So it closes
// itself. A timer looks for that, and not a cleanup of the runtime, which would run outside a test's synctest bubble.

const (
	// firstDropCheck is when a manager first checks whether it was dropped. The interval then doubles: a program can pile up
	// only managers that it uses briefly.
	firstDropCheck = 5 * time.Second

	// droppedGracePeriod is how long the calls may last that were under way when the manager was dropped.
	droppedGracePeriod = 10 * time.Second
)

// warnDroppedOnce makes the warning appear once in a process, which may drop a manager with each request.
var warnDroppedOnce sync.Once

// CloseWhenDropped closes the manager once isDropped reports that the program cannot reach it any more, and it has no
// lock and no waiter. The caller does not hold the mutex.
func (table *Table) CloseWhenDropped(isDropped func() bool) {
	table.Mu.Lock()
	defer table.Mu.Unlock()
	interval, dropped := firstDropCheck, false
	table.dropTimer = table.Mu.After(interval, func() {
		switch {
		case table.Closing():
		case dropped && !table.inUse():
			table.Mu.Later(table.closeDropped)
		case isDropped():
			dropped = true
			table.dropTimer.Reset(droppedGracePeriod)
		default:
			interval *= 2
			table.dropTimer.Reset(interval)
		}
	})
}

// inUse reports whether any caller holds a lock or waits for one.
func (table *Table) inUse() bool {
	n := table.multiKeys.Length
	for _, c := range table.classes {
		n += c.Waiting + c.Held
	}
	return n > 0
}

func (table *Table) closeDropped() {
	warnDroppedOnce.Do(func() {
		table.Alert(slog.LevelWarn, "", "a manager was dropped without Close: keep one manager for each Redis. This is not logged again")
	})
	_ = table.Shutdown(context.Background()) // with no holders, it waits only for releases
}
