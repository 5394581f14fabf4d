package base

import (
	"log/slog"
	"sync/atomic"
)

// A manager is awake from its first lock until it rests or is closed, and has connections of its own meanwhile. A program
// that makes a manager for each request can use up all that its server allows.

// manyManagers is below the 256 connections that the smallest managed servers allow.
const manyManagers = 200

// awakeManagers counts the managers of the process that are awake.
var awakeManagers struct {
	count  atomic.Int64
	warned atomic.Bool
}

// wakefulness is a manager's part of that count.
type wakefulness struct{ counted bool }

// MarkAwake counts the manager as awake, unless it is closed. It warns once if the process has many of them.
func (b *Base) MarkAwake() {
	if b.awake.counted || b.Closed() {
		return
	}
	b.awake.counted = true
	if n := awakeManagers.count.Add(1); n >= manyManagers && !awakeManagers.warned.Swap(true) {
		b.AlertLater(slog.LevelWarn, "", "this process uses many managers at once, each with connections of its own: "+
			"create one manager and share it", "managers", n)
	}
}

// MarkAsleep undoes MarkAwake, for a manager that rests or is closed.
func (b *Base) MarkAsleep() {
	if b.awake.counted {
		b.awake.counted = false
		awakeManagers.count.Add(-1)
	}
}
