package lock

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// A manager that the program has dropped without Close would keep its goroutines and a connection forever, so it closes
// itself. A timer checks for that, because a runtime cleanup would run outside a test's synctest bubble.

const (
	// firstDropCheckDelay is the delay before a manager first checks whether it is unreachable. The delay doubles, as only
	// short-lived managers can pile up.
	firstDropCheckDelay = 5 * time.Second

	// droppedGracePeriod is the time given to calls that were in progress when the manager was dropped.
	droppedGracePeriod = 10 * time.Second
)

// warnDroppedOnce limits the warning about dropped managers to one per process, as a program may drop one per request.
var warnDroppedOnce sync.Once

// CloseWhenDropped closes the manager once isDropped reports that it is unreachable, and it has no holder and no
// waiter. The caller does not hold the mutex.
func (table *Table) CloseWhenDropped(isDropped func() bool) {
	table.Mu.Lock()
	defer table.Mu.Unlock()
	interval, dropped := firstDropCheckDelay, false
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
	_ = table.Shutdown(context.Background()) // there are no holders, so this waits only for releases
}
