package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/redislock/redislock/test/chaos/check"
)

// outlastingTTL is the longest lease where a master is away for seconds: until it is replaced, or until a node of a
// cluster takes writes again. Shorter leases would be over by then, with or without a guard.
const outlastingTTL = 5 * time.Second

// losses returns the faults that the restart guard makes up for. In none of them does a replaced master live on.
func losses(guarded bool) (all []fault) {
	flushed, restarted, replaced := check.SecondClass{Flush: true}, check.SecondClass{Restart: true}, check.SecondClass{Failover: true}
	for _, on := range kinds {
		own := []fault{{name: "FLUSHALL", second: flushed, longest: maxTTL, inject: flush}}
		if on.kind == cluster { // where a sweep of all slots follows each loss
			own[0].longest = outlastingTTL
		}
		switch on.kind {
		case single:
			own = append(own, fault{name: "kill -9 of Redis, restart empty", second: restarted, longest: maxTTL, inject: restartEmpty})
		case sentinel, cluster:
			own = append(own,
				fault{name: "kill -9 of the master, restart empty", second: restarted, longest: outlastingTTL, inject: restartMaster},
				fault{name: "kill -9 of a master whose replica lags", second: replaced, longest: outlastingTTL, replaces: on.kind == sentinel, inject: killMaster},
			)
		default:
			continue
		}
		for _, f := range own {
			lose := f.inject
			f.name, f.on, f.guarded = on.prefix+f.name, on.kind, guarded
			f.inject = func(e *episode) {
				if e.below(4) > 0 { // else the loss meets callers that are still held back
					time.Sleep(f.longest)
				}
				time.Sleep(e.upTo(f.longest))
				lose(e)
			}
			all = append(all, f)
		}
	}
	return all
}

// ofLosses reports whether the fault is one of losses.
func (f fault) ofLosses() bool { return f.longest != 0 }

// maxTTL returns the longest lease of the callers.
func (f fault) maxTTL() time.Duration { return cmp.Or(f.longest, maxTTL) }

// restartMaster has a master come back empty before it is replaced, so that its replica forgets everything too.
func restartMaster(e *episode) {
	e.count("restart of a master", "")
	switch s := e.site.(type) {
	case *sentinelSite:
		e.must(s.restartEmpty())
	case *clusterSite:
		e.must(s.pairs[e.below(3)].restartEmpty())
	}
}

func (p *pair) restartEmpty() error {
	p.check()
	master := p.servers[p.at]
	master.Kill()
	life := filepath.Join(master.Dir, fmt.Sprint("life-", len(p.lives)))
	p.lives = append(p.lives, life)
	if err := os.Rename(appendOnly(master.Dir), life); err != nil {
		return err
	}
	// The snapshot that it has written for its replica, if any, would be loaded in place of the missing files.
	if err := os.RemoveAll(filepath.Join(master.Dir, "dump.rdb")); err != nil {
		return err
	}
	if err := master.Run(); err != nil {
		return err
	}
	err := p.follow(1 - p.at)
	p.turn(p.at) // only now, as the first replica changes the id of the history
	return err
}
