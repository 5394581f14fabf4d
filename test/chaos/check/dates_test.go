package check_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// A run has the same verdict wherever the server's clock has jumped to.
func TestClockJumpChangesNoVerdict(t *testing.T) {
	for _, test := range []struct {
		guarantee, checker string
		play               func(w *world, bad bool)
	}{
		{"G2", "first come, first served", failsAndRejoins},
		{"G1", "unseen loss", extendsAndLoses},
		{"G5", "no idle key", waitsForTheDead},
	} {
		for _, jump := range []time.Duration{-time.Minute, 0, time.Minute} {
			for _, bad := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%v/bad=%t", test.checker, jump, bad), func(t *testing.T) {
					w := newWorld()
					w.unlock(w.lock("z", "k", "p1", 100, false))
					w.of("", history.Fault, nil)
					w.ahead = jump
					test.play(w, bad)
					in := w.input()
					in.SecondClass = check.SecondClass{ClockJump: true}
					verify(t, in, test.guarantee, test.checker, bad)
				})
			}
		}
	}
}

// failsAndRejoins has b, which was skipped, join behind d. That is right only for a late request of a call that has failed.
func failsAndRejoins(w *world, failsLater bool) {
	a := w.lock("a", "k", "p1", 1000, false)
	b := w.lock("b", "k", "p2", 500, false)
	c := w.lock("c", "k", "p1", 500, false)
	d := w.lock("d", "k", "p1", 500, false)
	w.dead["p2"] = true
	w.unlock(a)
	w.dead["p2"] = false
	if !failsLater {
		w.cancel(b)
	}
	b.score = ""
	w.look(b)
	w.unlock(c)
	w.cancel(b)
	w.unlock(d)
}

// extendsAndLoses has a key expire early. Its holder's Extend may succeed only before that.
func extendsAndLoses(w *world, extendsLater bool) {
	a := w.lock("a", "k", "p1", 1000, false)
	w.extend(a, 1000)
	w.begin()
	w.entry("UNLINK", "k")
	w.key("k").holder = ""
	b := w.lock("b", "k", "p2", 1000, false)
	w.pass(10)
	if extendsLater {
		w.event(history.Extend, a, nil)
		w.event(history.Extended, a, nil)
	}
	w.unlock(a)
	w.unlock(b)
}

// waitsForTheDead has b take a dead holder's key as it expires, or seconds later.
func waitsForTheDead(w *world, oversleeps bool) {
	w.of("", history.Healed, nil)
	w.pass(8000)
	w.lock("a", "k", "p1", 3000, false)
	w.kill("p1")
	b := w.lock("b", "k", "p2", 100, false)
	w.pass(3010)
	if oversleeps {
		w.pass(2000)
	}
	w.look(b)
	w.unlock(b)
}
