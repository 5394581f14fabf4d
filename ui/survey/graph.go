package survey

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

const (
	// maxLines is how many lines are read to find out what holders are waiting for. The locks held longest are chosen,
	// because it takes a while before anybody asks why a lock is still held.
	maxLines = 100

	// maxSkew is how much the clocks of a cluster's servers may differ.
	maxSkew = time.Second
)

// A process can hold one lock while it waits for another. An outsider cannot tell which of its locks belong together,
// because only the manager knows its sessions.
type process struct {
	owner, host string
	pid         int
}

func processOf(p *redislock.Party) process { return process{p.Owner, p.Host, p.PID} }

// A Wait records which key is waited for and since when, by the server's clock.
type Wait struct {
	Key   string
	Since time.Time
}

// A Graph says who waits for whom in one reading. It does not change once it is built. The zero Graph is empty.
type Graph struct {
	locks      map[string]*Lock   // by key
	waits      map[process][]Wait // for each key, the earliest first
	deadlocked map[string]bool    // see findDeadlocks
}

// ReadGraph reads the lines of a reading's locks. Unless all are wanted, it reads only those that can be deadlocked.
func ReadGraph(ctx context.Context, m *redislock.LockManager, r *Reading, all bool) *Graph {
	g := &Graph{locks: make(map[string]*Lock, len(r.Locks))}
	var wanted []*Lock
	for i := range r.Locks {
		l := &r.Locks[i]
		g.locks[l.Key] = l
		if isStalled(l) || all && l.QueueLen > 0 && !l.Leader { // to stand by for a leader blocks nothing
			wanted = append(wanted, l)
		}
	}
	if !all && len(wanted) < 2 {
		return g
	}
	slices.SortFunc(wanted, Orders["held"])
	wanted = wanted[:min(maxLines, len(wanted))]
	g.waits = readWaits(ctx, m, wanted)
	g.deadlocked = g.findDeadlocks(wanted)
	return g
}

// readWaits returns what each process waits for in the lines of the locks.
func readWaits(ctx context.Context, m *redislock.LockManager, locks []*Lock) map[process][]Wait {
	infos := make([]redislock.Info, len(locks))
	var all sync.WaitGroup
	for i, l := range locks {
		all.Go(func() { // ends within 5 s, as Inspect does
			infos[i], _ = m.Inspect(ctx, strings.TrimPrefix(l.Key, m.Prefix())) // a line that cannot be read is left out
		})
	}
	all.Wait()
	waits := make(map[process][]Wait)
	for _, info := range infos {
		for i := range info.Queue {
			if p := &info.Queue[i]; p.Host != "" {
				waits[processOf(p)] = append(waits[processOf(p)], Wait{info.Key, p.Since})
			}
		}
	}
	return waits
}

// WaitsOf returns the other keys that a holder of l may be waiting for, each with its longest wait.
func (g *Graph) WaitsOf(l *Lock, holder *redislock.Party) (waits []Wait) {
	for _, w := range g.waits[processOf(holder)] {
		// A waiter for the same lock, or one that was already waiting before the grant, is not the holder itself.
		if w.Key == l.Key || w.Since.Add(maxSkew).Before(l.NotBefore) {
			continue
		}
		if len(waits) == 0 || waits[len(waits)-1].Key != w.Key {
			waits = append(waits, w)
		}
	}
	return waits
}

// Lock returns the reading's lock with the given key, or nil.
func (g *Graph) Lock(key string) *Lock { return g.locks[key] }

// IsDeadlocked reports whether a key is on a cycle of processes that have waited for each other for 5 s. That is no
// proof: a process may work under one lock while another of its goroutines waits.
func (g *Graph) IsDeadlocked(key string) bool { return g.deadlocked[key] }

// Deadlocked returns the keys for which IsDeadlocked is true, sorted.
func (g *Graph) Deadlocked() []string { return slices.Sorted(maps.Keys(g.deadlocked)) }

// State returns the JSON form of a lock, with what the graph concludes about it.
func (g *Graph) State(l *Lock) State {
	s := l.State()
	s.Deadlock = g.deadlocked[l.Key]
	return s
}
