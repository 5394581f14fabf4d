package main

import (
	"context"
	_ "embed"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/test/history"
)

// A manager dates a grant message by what it knows of the server's clock. If the clock is ahead of that and the message
// is late by as much, the grant looks new, and ValidUntil would be too late. The faults here bring both together.

// timedTTL is the TTL of parked waiters whose ValidUntil is checked. A hundredth of it is deducted for drift, and that must
// not make up for a wrong clock.
const timedTTL = 8 * time.Second

//go:embed preload/clock.c
var clockSource []byte

// buildClocks makes the library that reads a server's clock from a file, if the fault needs it. It returns the
// environment that has servers use it.
func (e *episode) buildClocks() (env []string, err error) {
	if !e.fault.movableClock {
		return nil, nil
	}
	source, shim := filepath.Join(e.clocks(), "clock.c"), filepath.Join(e.clocks(), "clock.so")
	if err := os.MkdirAll(e.clocks(), 0o755); err != nil {
		return nil, err
	}
	if err := os.WriteFile(source, clockSource, 0o644); err != nil {
		return nil, err
	}
	out, err := exec.Command("cc", "-shared", "-fPIC", "-O1", "-o", shim, source).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("a C compiler is needed to move the server's clock (apt-get install -y gcc libc6-dev): %w\n%s", err, out)
	}
	return []string{"LD_PRELOAD=" + shim, "CHAOS_CLOCKS=" + e.clocks()}, nil
}

func (e *episode) clocks() string { return filepath.Join(e.dir, "clocks") }

// setClock has a server's wall clock jump to offset from the true time.
func (e *episode) setClock(n node, offset time.Duration) error {
	e.count("clock jump", "")
	info, err := n.admin.InfoMap(context.Background(), "server").Result()
	if err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(e.clocks(), info["Server"]["process_id"]), os.O_WRONLY, 0) // the server made it
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(offset.Microseconds())), 0)
	return err
}

func moveClock(e *episode) {
	e.must(e.setClock(e.site.masters()[0], e.upTo(4*maxTTL)-2*maxTTL))
	time.Sleep(e.upTo(maxTTL))
}

// setReplicaClocks does that to all replicas.
func (e *episode) setReplicaClocks(offset time.Duration) {
	for _, n := range e.site.nodes() {
		if !slices.Contains(e.site.masters(), n) {
			e.must(e.setClock(n, offset))
		}
	}
}

// clockBehindAtTurns releases the keys at a new master whose clock is behind. By that clock the grants are older than
// the joins, and must not be taken for outdated (G5).
func clockBehindAtTurns(e *episode) {
	e.parkMore(e.current()) // waiters that are not the first of their manager, and so are not asked about again
	e.setReplicaClocks(-patience)
	e.site.(failingOver).handOver(e)
	e.checkHeard()
	e.openGates()
}

// clockAheadAtTurns releases the keys at a new master whose clock is ahead. Its replies are late by more than that, so
// no reading of its clock contradicts those of the old master's. The managers have to forget them unasked.
func clockAheadAtTurns(e *episode) {
	const ahead, late = 180 * time.Millisecond, 200 * time.Millisecond
	e.setReplicaClocks(ahead)
	e.setWeather(weather{lateReplies: late})
	e.site.(failingOver).handOver(e)
	e.checkHeard()
	time.Sleep(3 * late) // for the managers to trust the new master
	e.openGates()
	e.watchLeases(10 * late)
	e.healNetwork()
}

// clockSetAtTurns sets the clock forward while no connection breaks, as behind a proxy that hides a failover. The
// managers are told to look just before the first grants. They have to distrust those, and date later ones anew.
func clockSetAtTurns(e *episode) {
	e.must(e.setClock(e.site.masters()[0], clockSetBy))
	e.setWeather(weather{lateMessages: clockSetBy})
	e.tellToLook(e.parkedPlaces())
	e.openGates()
	e.watchLeases(4 * clockSetBy)
	e.healNetwork()
}

// clockSetBy is how far that is. A manager cannot notice it by a reply that takes longer to reach it.
const clockSetBy = 800 * time.Millisecond

// watchLeases notes for a while when the leases of parked waiters end. It asks how long they last, so the server's clock
// does not matter. It errs by the time that a reply takes, in the holders' favour.
func (e *episode) watchLeases(while time.Duration) {
	ctx := context.Background()
	e.leases = make(map[string]int64)
	for began := time.Now(); time.Since(began) < while; time.Sleep(20 * time.Millisecond) {
		for _, key := range e.site.keys() {
			var holder *redis.StringCmd
			var left *redis.DurationCmd
			_, err := e.site.master(key).admin.TxPipelined(ctx, func(both redis.Pipeliner) error {
				holder, left = both.Get(ctx, parkedOf(key)), both.PTTL(ctx, parkedOf(key))
				return nil
			})
			if err == nil { // else the key is free
				e.leases[holder.Val()] = history.Now() + int64(left.Val()+time.Millisecond)
			}
		}
	}
}

// checkLeases judges the ValidUntil of parked waiters by what watchLeases has seen. A manager that stood still for long
// may have missed that the clock was set, so nothing is judged after such a stall, as the count of G6 then shows.
func (e *episode) checkLeases(events []history.Event) {
	for _, woken := range events {
		end, seen := e.leases[woken.Value]
		if woken.Kind != history.Woken || !seen || slices.ContainsFunc(events, func(stall history.Event) bool {
			return stall.Kind == history.Stall && stall.Took > int64(clockSetBy/2) && stall.At > e.openedAt && stall.At < woken.At
		}) {
			continue
		}
		e.judge("G6", "parked waiters", woken.ValidUntil <= end,
			"ValidUntil of %s is %v after the end of its lease", woken.Value, time.Duration(woken.ValidUntil-end))
	}
}
