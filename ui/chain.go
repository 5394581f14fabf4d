package redislockui

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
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

// A link connects a key to the key that its holder's process is waiting for.
type link struct {
	Key    string       `json:"key"`
	Holder survey.Party `json:"holder"`
	Wants  string       `json:"wants,omitempty"` // the key that it has waited for longest; empty: none is known
	Wait   float64      `json:"wait_seconds,omitempty"`
	Others int          `json:"others,omitempty"` // how many other keys it waits for
}

// A wait records which key is waited for and since when, by the server's clock.
type wait struct {
	key   string
	since time.Time
}

// readLinks returns the link of each lock, by key. If a lock has several holders, it picks the one that has waited
// longest.
func readLinks(ctx context.Context, m *redislock.LockManager, r *survey.Reading) map[string]link {
	waits := readWaits(ctx, m, r)
	links := make(map[string]link, len(r.Locks))
	for i := range r.Locks {
		l := &r.Locks[i]
		var all []link
		for i := range l.Holders {
			all = append(all, linkOf(l, &l.Holders[i], waits))
		}
		if len(all) > 0 {
			links[l.Key] = slices.MaxFunc(all, func(a, b link) int { return cmp.Compare(a.Wait, b.Wait) })
		}
	}
	return links
}

// linkOf returns the link from a lock's holder to what its process waits for.
func linkOf(l *survey.Lock, p *redislock.Party, waits map[process][]wait) link {
	to := link{Key: l.Key, Holder: survey.Parties([]redislock.Party{*p})[0]}
	found := 0
	for _, w := range waits[processOf(p)] {
		// A waiter for the same lock, or one that was already waiting before the grant, is not the holder itself.
		if w.key == l.Key || w.since.Add(maxSkew).Before(p.Since) {
			continue
		}
		found++
		if took := l.At.Sub(w.since).Seconds(); to.Wants == "" || took > to.Wait {
			to.Wants, to.Wait = w.key, took
		}
	}
	to.Others = max(0, found-1)
	return to
}

// readWaits returns the keys that each process waits for, without duplicates, based on at most maxLines lines.
func readWaits(ctx context.Context, m *redislock.LockManager, r *survey.Reading) map[process][]wait {
	var wanted []*survey.Lock
	for i := range r.Locks {
		if r.Locks[i].QueueLen > 0 {
			wanted = append(wanted, &r.Locks[i])
		}
	}
	slices.SortFunc(wanted, survey.Orders["held"])
	wanted = wanted[:min(maxLines, len(wanted))]
	infos := make([]redislock.Info, len(wanted))
	var all sync.WaitGroup
	for i, l := range wanted {
		all.Go(func() { // ends within 5 s, as Inspect does
			infos[i], _ = m.Inspect(ctx, withoutPrefix(m, l.Key)) // a line that cannot be read is left out
		})
	}
	all.Wait()
	waits := make(map[process][]wait)
	for _, info := range infos {
		seen := make(map[process]bool)
		for i := range info.Queue { // a process's first waiter has waited longest
			p := &info.Queue[i]
			if of := processOf(p); p.Host != "" && !seen[of] {
				seen[of] = true
				waits[of] = append(waits[of], wait{info.Key, p.Since})
			}
		}
	}
	return waits
}

// chainFrom returns the holders that block a key's waiters: the key's holder, the holder of the key that this one waits
// for, and so on. The chain ends at a holder that waits for nothing or, with circle set, at a key that is already in
// it. It is empty if the first holder waits for nothing.
func chainFrom(key string, links map[string]link) (chain []link, circle bool) {
	seen := make(map[string]bool)
	for l, held := links[key]; held; l, held = links[key] {
		chain = append(chain, l)
		seen[key] = true
		key = l.Wants
		if seen[key] {
			return chain, true
		}
	}
	if len(chain) == 1 && chain[0].Wants == "" {
		return nil, false
	}
	return chain, false
}
