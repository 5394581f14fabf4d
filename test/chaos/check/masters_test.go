package check_test

import (
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/chaos/aof"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// These tests are about histories in which a master is replaced.

// lostWithAMaster has a get the lock from a master that dies before its replica has
// heard of that, and b from the replica, while a still believes.
func lostWithAMaster() check.Input {
	w := newWorld()
	w.begin()
	w.entry(aof.Forked)
	a := w.lock("a", "k", "p1", 1000, false)
	w.pass(10)
	w.begin()
	w.entry(aof.Rewound)
	w.key("k").holder = ""
	w.pass(10)
	b := w.lock("b", "k", "p2", 1000, false)
	w.pass(10)
	w.unlock(a)
	w.unlock(b)
	return w.input()
}

func TestLockLostWithAMasterIsExcusedByAFailover(t *testing.T) {
	in := lostWithAMaster()
	verify(t, in, "G1", "belief windows", true)
	verify(t, in, "G8", "owners", true)
	in.SecondClass = check.SecondClass{Failover: true}
	for _, one := range [][2]string{{"G1", "belief windows"}, {"G1", "unseen loss"}, {"G1", "linearizable"}, {"G8", "owners"}, {"G10", "drawn"}, {"G6", "never after the truth"}} {
		verify(t, in, one[0], one[1], false)
	}
	event(in.Events, history.Unlocked, "a").Err = ""
	verify(t, in, "G1", "unseen loss", true)
}

// Of a release that is lost with a master, the lease is left. Nobody can have done
// anything wrong.
func TestReleaseLostWithAMasterIsNoViolation(t *testing.T) {
	w := newWorld()
	a := w.lock("a", "k", "p1", 100, false)
	until := w.key("k").deadline
	w.pass(10)
	w.begin()
	w.entry(aof.Forked)
	w.unlock(a)
	w.pass(10)
	w.begin()
	w.entry(aof.Rewound)
	w.key("k").holder, w.key("k").deadline = "a", until
	w.pass(200)
	b := w.lock("b", "k", "p2", 1000, false)
	w.unlock(b)
	in := w.input()
	in.SecondClass = check.SecondClass{Failover: true}
	report := check.Check(in)
	require.Empty(t, report.Violations)
	require.NotZero(t, report.Facts("linearizable"))
}

// twoMasters has a master that was replaced and does not know that prolong and release
// the lock of first, give it to x, and have late join its line; and the one in its
// place see the lease of first end, and give the lock to y, all at the same time.
func twoMasters() (w *world, x, y, late *acquisition) {
	w = newWorld()
	first := w.lock("first", "k", "p1", 50, false)
	forked, fence, until := w.now, w.fence, w.key("k").deadline
	w.begin()
	w.entry(aof.Forked)
	w.extend(first, 200)
	w.pass(75)
	w.unlock(first)
	x = w.lock("x", "k", "p1", 1000, false)
	late = w.lock("late", "k", "p3", 1000, false)
	w.pass(50)
	over := w.now
	w.begin()
	w.entry(aof.Rewound, strconv.FormatInt(w.wall(), 10))

	w.now, w.fence = forked, fence
	*w.key("k") = lockKey{holder: "first", deadline: until}
	w.pass(60)
	y = w.lock("y", "k", "p2", 1000, false)
	w.now = over
	return w, x, y, late
}

func TestOverlapAcrossTwoMastersIsExcusedByAFailover(t *testing.T) {
	w, x, y, late := twoMasters()
	w.lock("z", "k", "p2", 1000, false) // joins before late, which has an older place
	w.look(late)
	w.unlock(x)
	w.unlock(y)
	w.unlock(late)
	w.unlock(w.ops["z"])
	in := w.input()
	in.SecondClass = check.SecondClass{Failover: true}
	report := check.Check(in)
	require.Empty(t, report.Violations)
	require.NotZero(t, report.Facts("linearizable"))

	in.SecondClass = check.SecondClass{}
	verify(t, in, "G1", "belief windows", true)
}

// The holder has moved on to the new master. The replaced one hears of no extension, and grants the key when it expires.
func TestGrantOfAReplacedMasterMayOverlapAnExtensionOfTheNewOne(t *testing.T) {
	for _, extended := range []bool{true, false} {
		w := newWorld()
		first := w.lock("first", "k", "p1", 50, false)
		forked, fence, until := w.now, w.fence, w.key("k").deadline
		w.begin()
		w.entry(aof.Forked)
		w.now += 60e6 // without telling first of a loss
		w.unlock(w.lock("x", "k", "p2", 1000, false))
		over := w.now
		w.begin()
		w.entry(aof.Rewound, strconv.FormatInt(w.wall(), 10))

		w.now, w.fence = forked, fence
		*w.key("k") = lockKey{holder: "first", deadline: until}
		w.pass(10)
		entries := len(w.entries)
		w.extend(first, 200)
		if !extended { // the holder believes in an extension that no server has made
			w.entries = w.entries[:entries]
		}
		w.now = over
		w.pass(200)
		w.unlock(first)
		in := w.input()
		verify(t, in, "G1", "belief windows", true)
		in.SecondClass = check.SecondClass{Failover: true}
		verify(t, in, "G1", "belief windows", !extended)
	}
}

func TestUnreplicatedGrantIsAViolationIfReplicasAreRequired(t *testing.T) {
	w, x, y, _ := twoMasters()
	w.unlock(x)
	w.unlock(y)
	in := w.input()
	in.SecondClass, in.Replicated = check.SecondClass{Failover: true}, true
	verify(t, in, "G1", "replicated", true)
	event(in.Events, history.Granted, "x").Kind = history.Failed
	verify(t, in, "G1", "replicated", false)
}

func TestLockOnAReplacedMasterMustBeReportedLost(t *testing.T) {
	w, x, y, _ := twoMasters()
	w.unlock(x)
	w.unlock(y)
	in := w.input()
	in.SecondClass = check.SecondClass{Failover: true}
	verify(t, in, "G1", "unseen loss", false)
	event(in.Events, history.Unlocked, "x").Err = ""
	verify(t, in, "G1", "unseen loss", true)
}

// Each of the two is a lock by itself.
func TestTwoHoldersOnOneMasterAreAViolationDespiteFailover(t *testing.T) {
	w, _, y, _ := twoMasters()
	w.key("k").holder = ""
	z := w.lock("z", "k", "p2", 1000, false)
	w.unlock(z)
	w.unlock(y)
	in := w.input()
	in.SecondClass = check.SecondClass{Failover: true}
	verify(t, in, "G1", "belief windows", true)
	verify(t, in, "G8", "owners", true)
}

// What the one has not, the other may have.
func TestReportedLossIsExcusedOnlyWhileThereAreTwoMasters(t *testing.T) {
	for _, during := range []bool{true, false} {
		w, x, y, _ := twoMasters()
		w.pass(10)
		w.unlock(x)
		w.unlock(y)
		in := w.input()
		in.SecondClass = check.SecondClass{Failover: true}
		unlock, unlocked := event(in.Events, history.Unlock, "y"), event(in.Events, history.Unlocked, "y")
		unlocked.Err, unlocked.Is = "lock not held", "notheld lost"
		if during {
			unlock.At = event(in.Events, history.Granted, "y").At + 1000
			unlocked.At = unlock.At + 1000
		}
		in.Entries = in.Entries[:len(in.Entries)-1] // its release
		verify(t, in, "G8", "loss is true", !during)
	}
}

// Tokens of two servers are apart by 10 ms at most.
func TestTokensMayFallByAtMost10msAcrossMasters(t *testing.T) {
	tokens := func(behind int64) check.Input {
		w, x, y, _ := twoMasters()
		w.unlock(x)
		w.unlock(y)
		in := w.input()
		granted := event(in.Events, history.Granted, "x")
		before := event(in.Events, history.Granted, "y").Token
		for i := range in.Entries {
			if e := &in.Entries[i]; len(e.Args) > 2 && e.Args[1] == "redislock:fence" && e.Args[2] == strconv.FormatInt(granted.Token, 10) {
				e.Args = slices.Clone(e.Args)
				e.Args[2] = strconv.FormatInt(before-behind, 10)
			}
		}
		granted.Token = before - behind
		in.SecondClass = check.SecondClass{Failover: true}
		return in
	}
	for behind, broken := range map[int64]bool{0: false, 10_000: false, 12_000: true} {
		verify(t, tokens(behind), "G10", "rising in real time", broken)
	}
}
