package check_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/chaos/aof"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// What a fault excuses, and what it does not.

// gone has a lose its key in some way, and b get it, while a still believes.
func gone(end ...string) check.Input {
	w := newWorld()
	a := w.lock("a", "k", "p1", 1000, false)
	w.pass(10)
	w.begin()
	w.entry(end...)
	w.key("k").holder = ""
	if end[0] == "FLUSHALL" || end[0] == aof.Restarted {
		w.fence = noFence
	}
	w.pass(10)
	b := w.lock("b", "k", "p2", 1000, false)
	w.pass(10)
	w.unlock(a)
	w.unlock(b)
	return w.input()
}

func TestLostKeyIsExcusedOnlyByAMatchingFault(t *testing.T) {
	for name, test := range map[string]struct {
		end   []string
		admit check.SecondClass
	}{
		"flush":    {[]string{"FLUSHALL", "async"}, check.SecondClass{Flush: true}},
		"restart":  {[]string{aof.Restarted}, check.SecondClass{Restart: true}},
		"eviction": {[]string{"UNLINK", "k"}, check.SecondClass{Eviction: true}},
		"clock":    {[]string{"UNLINK", "k"}, check.SecondClass{ClockJump: true}},
		"deletion": {[]string{"DEL", "k"}, check.SecondClass{Deletion: true}},
	} {
		t.Run(name, func(t *testing.T) {
			in := gone(test.end...)
			verify(t, in, "G1", "belief windows", true)
			in.SecondClass = test.admit
			verify(t, in, "G1", "unseen loss", false)
			if name == "clock" {
				return
			}
			in.SecondClass = check.SecondClass{ClockJump: true} // another fault explains nothing
			if name != "eviction" {
				verify(t, in, "G1", "belief windows", true)
			}
		})
	}
}

// With the restart guard no loss excuses a second holder, not even if the first was told.
func TestAnyOverlapIsAViolationWithTheRestartGuard(t *testing.T) {
	in := gone("FLUSHALL")
	in.SecondClass.Flush = true
	require.Equal(t, 1, check.Check(in).Overlaps)
	in.Guarded = true
	verify(t, in, "G22", "restart guard", true)

	in.Events = append(in.Events, history.Event{
		At: event(in.Events, history.Granted, "b").At - 1e6, Process: "p1", Kind: history.Done, Op: "a", Key: "k", Err: "lost", Is: "lost",
	})
	verify(t, in, "G22", "restart guard", true)

	w := newWorld()
	usual(w)
	in = w.input()
	in.Guarded = true
	verify(t, in, "G22", "restart guard", false)
}

// The first holder has to learn of it, from Done, Extend or Unlock.
func TestHolderMustLearnOfALoss(t *testing.T) {
	in := gone("FLUSHALL")
	in.SecondClass.Flush = true
	unlocked := event(in.Events, history.Unlocked, "a")
	unlocked.Err, unlocked.Is = "", ""
	verify(t, in, "G1", "unseen loss", true)

	done := in
	done.Events = append(done.Events, history.Event{
		At: event(in.Events, history.Granted, "b").At + 1e6, Process: "p1", Kind: history.Done, Op: "a", Key: "k",
		Err: "lost", Is: "lost",
	})
	for _, v := range check.Check(done).Violations {
		require.NotEqual(t, "unseen loss", v.Checker)
	}
}

// Redis sets the first holder's value again after the loss. That excuses an answer only if a late acquisition did it, and
// the answer came later.
func TestLossGoesUnseenIfTheKeyIsRegained(t *testing.T) {
	never := func(*world, *acquisition) {}
	takesFreeKey := func(w *world, a *acquisition) { w.set(a); w.draw() }
	isHandedKey := func(w *world, a *acquisition) {
		w.entry("ZADD", queueOf("k"), "NX", "1", a.member())
		w.begin()
		w.entry("ZPOPMIN", queueOf("k"))
		w.draw()
		w.set(a)
	}
	claims := func(w *world, a *acquisition) {
		w.set(a)
		w.begin()
		w.fence++
		w.entry("INCRBY", "redislock:fence", "1")
	}
	drawsNoToken := func(w *world, a *acquisition) { w.set(a) }
	for name, test := range map[string]struct {
		before, after func(*world, *acquisition) // the answer
		broken        bool
	}{
		"a late acquisition takes the free key": {takesFreeKey, never, false},
		"a late acquisition joins the line":     {isHandedKey, never, false},
		"a late claim takes the free key":       {claims, never, false},
		"it comes after the answer":             {never, takesFreeKey, true},
		"another request takes the free key":    {drawsNoToken, never, true},
		"an acquisition comes only after that":  {drawsNoToken, takesFreeKey, true},
	} {
		for _, extends := range []bool{false, true} {
			w := newWorld()
			a := w.lock("a", "k", "p1", 1000, false)
			w.pass(10)
			w.flush()
			w.unlock(w.lock("b", "k", "p2", 1000, false))
			w.pass(10)
			run := func(script func(*world, *acquisition)) {
				w.pass(10)
				w.begin()
				script(w, a)
				w.pass(10)
			}
			ask, answer := history.Unlock, history.Unlocked
			if extends {
				ask, answer = history.Extend, history.Extended
			}
			w.event(ask, a, nil)
			run(test.before)
			w.event(answer, a, nil)
			run(test.after)
			in := w.input()
			in.SecondClass.Flush = true
			assert.Equal(t, test.broken, slices.ContainsFunc(check.Check(in).Violations, func(v check.Violation) bool {
				return v.Checker == "unseen loss"
			}), "%s, extends: %t", name, extends)
		}
	}
}

// A process that was stopped is told late, and that is not the library's fault.
func TestPausedProcessesMayBeNotifiedLate(t *testing.T) {
	w := newWorld()
	usual(w)
	in := w.input()
	done := event(in.Events, history.Done, "b")
	from := done.At - 1e6
	done.At += 60e6
	verify(t, in, "G7", "told in time", true)

	in.Events = append(in.Events,
		history.Event{At: from, Process: "p2", Kind: history.Stopped},
		history.Event{At: from + 50e6, Process: "p2", Kind: history.Resumed})
	verify(t, in, "G7", "told in time", false)

	in.Events = in.Events[:len(in.Events)-2]
	in.Events = append(in.Events, history.Event{At: from + 50e6, Process: "p2", Kind: history.Stall, Took: 50e6})
	verify(t, in, "G7", "told in time", false)
	in.Events[len(in.Events)-1].Process = "p1" // another one's stall excuses nothing
	verify(t, in, "G7", "told in time", true)
}

// Of a process that was killed while it held, the key may only expire.
func TestADeadHoldersKeyExpires(t *testing.T) {
	w := newWorld()
	w.lock("a", "k", "p1", 1000, false)
	w.pass(1)
	w.kill("p1")
	b := w.lock("b", "k", "p2", 1000, false)
	w.pass(1010)
	w.look(b)
	w.unlock(b)
	in := w.input()
	verify(t, in, "G8", "owners", false)
	last(in.Entries, "UNLINK", "k").Args = []string{"DEL", "k"}
	verify(t, in, "G8", "owners", true)
}

// While Redis has the key for a dead holder, nobody is to blame for waiting.
func TestWaitingForADeadHolderDoesNotCountAsIdle(t *testing.T) {
	build := func(ttl int64) check.Input {
		w := newWorld()
		w.of("", history.Healed, nil)
		w.unlock(w.lock("z", "k", "p2", 100, false))
		w.pass(8000)
		w.lock("a", "k", "p1", ttl, false)
		w.kill("p1")
		b := w.lock("b", "k", "p2", 100, false)
		w.pass(5010)
		w.look(b)
		w.unlock(b)
		in := w.input()
		in.MaxTTL = 5e9
		return in
	}
	verify(t, build(5000), "G5", "no idle key", false)
	verify(t, build(2000), "G5", "no idle key", true)
}

// joinsAnew has b, of a to d, join at the end of the line, as nobody knows its place any more: after a turn that it has not
// heard of, or else after it was skipped. It returns that place.
func joinsAnew(served bool) (w *world, place string) {
	w = newWorld()
	w.of("", history.Fault, nil)
	a := w.lock("a", "k", "p1", 1000, false)
	b := w.lock("b", "k", "p2", 500, false)
	w.lock("c", "k", "p1", 500, false)
	w.lock("d", "k", "p1", 500, false)
	w.dead["p2"] = !served
	w.unlock(a)
	w.dead["p2"] = false
	if served { // by a message that was lost
		event(w.events, history.Granted, "b").Kind = "nothing"
		b.granted = false
		w.pass(510)
	}
	place, b.score = b.score, ""
	w.look(b)
	return w, place
}

// A waiter that Redis had no score of when it asked for its place joins anew if it
// has had its turn, without hearing of it. One that was skipped keeps its place.
func TestPositionIsForfeitedOnlyByAMissedGrant(t *testing.T) {
	for _, served := range []bool{true, false} {
		w, _ := joinsAnew(served)
		for _, name := range []string{"c", "d", "b"} {
			w.unlock(w.ops[name])
		}
		verify(t, w.input(), "G2", "first come, first served", !served)
	}
}

// By a server's clock that is ahead, a waiter seems to rejoin only after its grant. It still has to keep its place.
func TestClockJumpDoesNotForfeitAPosition(t *testing.T) {
	w, _ := joinsAnew(false)
	for _, name := range []string{"c", "d", "b"} {
		w.unlock(w.ops[name])
	}
	in := w.input()
	in.SecondClass.ClockJump = true
	in.WallMinusMono -= 1e9
	verify(t, in, "G2", "first come, first served", true)
}

// rejoinBreaksOrder reports whether G2 is found violated if b joins some milliseconds before c, Redis loses its data,
// and b joins again behind c.
func rejoinBreaksOrder(between int64, fault check.SecondClass, loseData func(*world)) bool {
	w := newWorld()
	w.of("", history.Fault, nil)
	w.lock("a", "k", "p1", 1000, false)
	b := w.lock("b", "k", "p2", 500, false)
	w.pass(between)
	c := w.lock("c", "k", "p1", 500, false)
	loseData(w)
	w.lock("d", "k", "p1", 500, false)
	b.score = ""
	w.look(c)
	w.look(b)
	for _, name := range []string{"d", "c", "b"} {
		w.unlock(w.ops[name])
	}
	in := w.input()
	in.SecondClass = fault
	return slices.ContainsFunc(check.Check(in).Violations, func(v check.Violation) bool { return v.Guarantee == "G2" })
}

// A server that is killed may not have told the last who joined of their places. Those who joined earlier know theirs.
func TestRestartMayLoseARecentQueuePosition(t *testing.T) {
	restart := func(w *world) {
		w.begin()
		w.entry(aof.Restarted)
		w.key("k").holder, w.key("k").queue, w.fence = "", nil, noFence
	}
	for between, broken := range map[int64]bool{1: false, 300: true} {
		require.Equal(t, broken, rejoinBreaksOrder(between, check.SecondClass{Restart: true}, restart), "b joined %d ms before c", between)
	}
}

// A flush loses a place only if the waiter had just joined, and a request of its process got no answer. The time for which
// a process stood still does not count.
func TestFlushMayLoseAQueuePositionThatWasNotLearned(t *testing.T) {
	for _, test := range []struct {
		between int64 // ms from the waiter's join to the last one
		before  int64 // from that to the flush
		stalled int64 // of these
		lasts   int64 // from the flush to the cut
		cut     string
		broken  bool
	}{
		{between: 1, cut: "p2"},
		{between: 1, cut: "p1", broken: true},
		{between: 300, cut: "p2", broken: true},
		{before: 800, cut: "p2"},
		{before: 5000, cut: "p2", broken: true},
		{before: 5000, stalled: 4500, cut: "p2"},
		{before: 5000, stalled: 1000, cut: "p2", broken: true},
		{lasts: 5000, cut: "p2"},
	} {
		flush := func(w *world) {
			w.pass(test.before)
			w.of("p2", history.Stall, func(e *history.Event) { e.Took = test.stalled * 1e6 })
			w.flush()
			w.pass(test.lasts)
			w.of(test.cut, history.Cut, nil)
		}
		assert.Equal(t, test.broken, rejoinBreaksOrder(test.between, check.SecondClass{Flush: true}, flush), "%+v", test)
	}
}

// Who joins anew after such a turn may have two requests under way, of which the second knows the old place.
func TestPositionIsRecoveredAfterAMissedGrant(t *testing.T) {
	w, place := joinsAnew(true)
	w.entry("ZADD", queueOf("k"), place, w.ops["b"].member())
	w.key("k").queue = []string{"b", "d"}
	for _, name := range []string{"c", "b", "d"} {
		w.unlock(w.ops[name])
	}
	verify(t, w.input(), "G2", "first come, first served", false)
}

// A waiter that was skipped finds the key free, and does not hear that it has got it. That was its turn as well.
func TestMissedGrantOutsideTheQueueCountsAsATurn(t *testing.T) {
	w := newWorld()
	w.of("", history.Fault, nil)
	a := w.lock("a", "k", "p1", 500, false)
	b := w.lock("b", "k", "p2", 500, false)
	c := w.lock("c", "k", "p1", 500, false)
	w.dead["p2"] = true
	w.unlock(a)
	w.unlock(c)
	w.look(b)
	w.pass(510)
	w.lock("d", "k", "p1", 500, false)
	w.lock("e", "k", "p1", 500, false)
	w.dead["p2"], b.score = false, ""
	w.look(b)
	for _, name := range []string{"d", "e", "b"} {
		w.unlock(w.ops[name])
	}
	verify(t, w.input(), "G2", "first come, first served", false)
}

// A process that was killed is known to be gone only some time later.
func TestLateDetectionOfProcessDeathIsNoViolation(t *testing.T) {
	w := newWorld()
	a := w.lock("a", "k", "p1", 100, false)
	w.dead[a.process] = true
	w.pass(600)
	w.kill(a.process)
	require.Empty(t, check.Check(w.input()).Violations)
}

// A request that arrives after its caller has left puts that caller last. A caller that still waits keeps its place.
func TestLateJoinMayRequeueOnlyACallerThatHasLeft(t *testing.T) {
	w := newWorld()
	holder := w.lock("holder", "k", "p1", 1000, false)
	gone := w.lock("gone", "k", "p2", 1000, false)
	w.cancel(gone)
	next := w.lock("next", "k", "p3", 1000, false)
	w.pass(10)
	gone.score = ""
	w.look(gone)
	w.unlock(holder)
	w.unlock(next)
	in := w.input()
	in.Undisturbed = func(process string) bool { return process != "p2" }
	verify(t, in, "G2", "first come, first served", false)
	event(in.Events, history.Failed, "gone").At += 10e9
	verify(t, in, "G2", "first come, first served", true)
}

// The key of a lock that is reported lost may be given back, but not before its ValidUntil. An Unlock or a kill that
// comes afterwards changes nothing about that.
func TestKeyMustExistBetweenLossSignalAndValidUntil(t *testing.T) {
	for passed, early := range map[int64]bool{985: true, 995: false} {
		w := newWorld()
		a := w.lock("a", "k", "p1", 1000, false)
		next := w.lock("next", "k", "p2", 1000, false)
		a.ended = true
		w.pass(984)
		w.event(history.Done, a, func(e *history.Event) { e.Err, e.Is, e.ValidUntil = "lease ended", "lost", a.validUntil })
		w.pass(passed - 984)
		w.begin()
		w.handOver("k")
		w.unlock(next)
		verify(t, w.input(), "G8", "owners", early)
		w.pass(20)
		killed := w.input()
		killed.Events = append(slices.Clone(killed.Events), history.Event{At: w.now, Process: "p1", Kind: history.Killed})
		verify(t, killed, "G8", "owners", early)
		w.unlock(a)
		verify(t, w.input(), "G8", "owners", early)
	}
}

// Each late copy of a join takes a new place, once its caller has had the lock.
func TestLateJoinsOfAFormerHolderHaveNoOldPlace(t *testing.T) {
	w := newWorld()
	w.of("", history.Fault, nil)
	a := w.lock("a", "k", "p1", 1000, false)
	b := w.lock("b", "k", "p2", 1000, false)
	c := w.lock("c", "k", "p1", 1000, false)
	w.unlock(a)
	w.pass(10)
	w.unlock(b)
	lateJoin := func() {
		b.score = ""
		w.look(b)
	}
	leave := func() {
		w.begin()
		w.entry("ZREM", queueOf("k"), b.member())
		w.key("k").queue = nil
	}
	lateJoin()
	leave()
	d := w.lock("d", "k", "p1", 1000, false)
	lateJoin()
	w.unlock(c)
	leave()
	w.unlock(d)
	verify(t, w.input(), "G2", "first come, first served", false)
}
