package check_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// takeOut takes the first n waiters out of the line for a local handover, with a new lease, and returns the first one's token.
func takeOut(w *world, n int) int64 {
	w.begin()
	k := w.key("k")
	k.deadline = w.wall() + 1000
	w.entry("PEXPIREAT", "k", strconv.FormatInt(k.deadline, 10))
	w.entry("ZPOPMIN", queueOf("k"), strconv.Itoa(n))
	k.queue = k.queue[n:]
	return w.draw()
}

// passing has a lock passed on from a to b and c, in the memory of their process, before d gets it from Redis.
func passing(w *world) {
	a := w.lock("a", "k", "p1", 1000, false)
	w.pass(3)
	b := w.lock("b", "k", "p1", 1000, false)
	w.pass(3)
	c := w.lock("c", "k", "p1", 1000, false)
	w.pass(3)
	d := w.lock("d", "k", "p2", 1000, false)
	w.pass(3)
	token := takeOut(w, 2)
	w.entry("INCRBY", "redislock:fence", "1")
	w.fence++
	last := a
	for i, next := range []*acquisition{b, c} {
		w.pass(1)
		last.ended = true
		w.event(history.Unlock, last, nil)
		w.event(history.Unlocked, last, nil)
		next.granted, next.validUntil = true, w.now+900e6
		w.event(history.Granted, next, func(e *history.Event) {
			e.Token, e.ValidUntil, e.Value = token+int64(i), next.validUntil, a.name
		})
		w.write(next, token+int64(i))
		last = next
	}
	w.pass(2)
	c.ended = true
	w.event(history.Unlock, c, nil)
	w.begin()
	w.handOver("k")
	w.event(history.Unlocked, c, nil)
	w.pass(2)
	w.unlock(d)
	w.of("p1", history.Closed, nil)
	w.of("p2", history.Closed, nil)
}

func TestLocalHandoversAreChecked(t *testing.T) {
	tests := []struct {
		guarantee, checker string
		name               string
		spoil              func(in *check.Input)
	}{
		{"G20", "passed on", "the token of the one before", func(in *check.Input) {
			event(in.Events, history.Granted, "c").Token = event(in.Events, history.Granted, "b").Token
		}},
		{"G20", "passed on", "another TTL", func(in *check.Input) { event(in.Events, history.Call, "c").TTL /= 2 }},
		{"G1", "belief windows", "while the last one has it still", func(in *check.Input) {
			event(in.Events, history.Granted, "c").At = event(in.Events, history.Unlock, "b").At - 1
		}},
		{"G2", "first come, first served", "one is passed over", func(in *check.Input) {
			for _, kind := range []history.Kind{history.Granted, history.Write, history.Written, history.Accepted, history.Unlock, history.Unlocked} {
				if kind == history.Accepted {
					event(in.Events, kind, "c").Key = "other"
				}
				remove(in, kind, "c")
			}
		}},
		{"G8", "owners", "given back before the last one is done", func(in *check.Input) {
			event(in.Events, history.Unlock, "c").At += 10e6
		}},
	}
	for _, test := range tests {
		t.Run(strings.ReplaceAll(test.name, " ", "_"), func(t *testing.T) {
			w := newWorld()
			passing(w)
			in := w.input()
			verify(t, in, test.guarantee, test.checker, false)
			test.spoil(&in)
			verify(t, in, test.guarantee, test.checker, true)
		})
	}
}

// A caller unlocks before Lock has returned. It records that it held the lock only when the next caller holds it.
func TestGrantMayBeRecordedAfterTheNextHoldBegins(t *testing.T) {
	w := newWorld()
	passing(w)
	in := w.input()
	event(in.Events, history.Granted, "b").At = event(in.Events, history.Granted, "c").At + 1
	verify(t, in, "G20", "passed on", false)
	verify(t, in, "G10", "rising in Redis", false)
}

// That a's lock was lost says nothing about b, which has the key after it until their process is killed.
func TestKeyOfAKilledHolderMustStayAlsoIfItsPredecessorWasLost(t *testing.T) {
	w := newWorld()
	a := w.lock("a", "k", "p1", 1000, false)
	w.pass(3)
	b := w.lock("b", "k", "p1", 1000, false)
	w.pass(3)
	next := w.lock("next", "k", "p2", 1000, false)
	w.pass(980)
	token := takeOut(w, 1)
	w.pass(1)
	a.ended = true
	w.event(history.Done, a, func(e *history.Event) { e.Err, e.Is, e.ValidUntil = "lease ended", "lost", a.validUntil })
	w.event(history.Unlock, a, nil)
	w.event(history.Unlocked, a, nil)
	b.granted, b.validUntil = true, w.now+980e6
	w.event(history.Granted, b, func(e *history.Event) { e.Token, e.ValidUntil, e.Value = token, b.validUntil, a.name })
	w.pass(20)
	w.kill("p1")
	w.pass(50)
	w.begin()
	w.handOver("k")
	w.unlock(next)
	verify(t, w.input(), "G8", "owners", true)
}
