package check_test

import (
	"fmt"
	"testing"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/chaos/aof"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

// company is a run on a key that several may hold at a time: a writer has it together with
// another key, then two readers, then holders of three and of two permits out of five, and much
// later a writer again.
func company(w *world) { companyWith(w, false) }

// companyWith is company, at whose end a reader may upgrade its lock while a writer waits.
func companyWith(w *world, upgrade bool) {
	const reader, writer, ttl = protocol.KindOfReader, "1x1", 2000
	three, two := protocol.KindOfPermits(3, 5), protocol.KindOfPermits(2, 5)
	k := protocol.KeysOf("k")
	each := func(kind history.Kind, name string, keys []string, change func(*history.Event)) {
		for _, key := range keys {
			w.event(kind, &acquisition{name: name, key: key, process: "p"}, change)
		}
	}
	call := func(name, kind, method string, keys ...string) {
		each(history.Call, name, keys, func(e *history.Event) { e.Beside, e.Method, e.TTL = kind, method, ttl*1e6 })
		w.tick()
	}
	told := func(name string, token int64, keys ...string) {
		each(history.Granted, name, keys, func(e *history.Event) { e.Token, e.ValidUntil = token, w.now+(ttl-30)*1e6 })
	}
	write := func(name string, token int64) {
		each(history.Write, name, []string{"k"}, func(e *history.Event) { e.Token = token })
		each(history.Written, name, []string{"k"}, func(e *history.Event) { e.Token, e.Accepted = token, true })
	}
	unlock := func(name string, script func(), keys ...string) {
		each(history.Unlock, name, keys, nil)
		w.begin()
		w.draw() // of another key: it tells the time
		w.begin()
		script()
		each(history.Unlocked, name, keys, nil)
		w.pass(20) // so that the next draw tells the time
	}
	ends := func() string { return fmt.Sprint(w.wall() + ttl) }
	member := func(name, kind string) string { return "m:2000:1:" + kind + ":" + name }

	w.of("p", history.Healed, nil)
	w.pass(3000)
	call("a", writer, "all", "k", "l")
	w.begin()
	first := w.draw()
	w.entry("SET", "k", "a", "PXAT", ends())
	w.begin()
	w.entry("SET", "l", "a", "PXAT", ends())
	told("a", first, "k", "l")
	write("a", first)
	for i, name := range []string{"b", "c"} {
		call(name, reader, "lock", "k")
		w.begin()
		w.entry("ZADD", k.Queue, "NX", fmt.Sprint(i+1), member(name, reader))
	}
	second := int64(0)
	unlock("a", func() {
		second = w.draw()
		w.entry("SET", "k", "S.2.b", "PXAT", ends())
		w.entry("ZADD", k.Sharers, ends(), "1:b", "-1", "S.2.b")
		w.entry("ZADD", k.Sharers, ends(), "1:c", "-2", "S.2.b")
		w.entry("ZREM", k.Queue, member("b", reader), member("c", reader))
		w.begin()
		w.entry("DEL", "l")
	}, "k", "l")
	told("b", second, "k")
	told("c", second, "k")
	write("b", second)
	call("d", three, "lock", "k")
	w.begin()
	w.entry("ZADD", k.Queue, "NX", "3", member("d", three))
	unlock("b", func() {
		w.entry("ZREM", k.Sharers, "1:b")
		w.entry("ZADD", k.Sharers, "-1", "S.2.b")
	}, "k")
	third := int64(0)
	unlock("c", func() {
		third = w.draw()
		w.entry("DEL", k.Sharers)
		w.entry("SET", "k", "P.3.d", "PXAT", ends())
		w.entry("ZADD", k.Sharers, ends(), "3:d", "-3", "P.3.d", "-5", "declared")
		w.entry("ZREM", k.Queue, member("d", three))
	}, "k")
	told("d", third, "k")
	call("e", two, "try", "k")
	w.begin()
	w.entry("ZADD", k.Sharers, ends(), "2:e", "-5", "P.3.d")
	w.entry("PEXPIREAT", "k", ends())
	told("e", third, "k")
	w.pass(20) // so that the next draw tells the time
	unlock("d", func() {
		w.entry("ZREM", k.Sharers, "3:d")
		w.entry("ZADD", k.Sharers, "-2", "P.3.d")
	}, "k")
	unlock("e", func() { w.entry("DEL", "k", k.Sharers) }, "k")
	w.pass(4000)
	call("f", writer, "lock", "k")
	w.begin()
	last := w.draw()
	w.entry("SET", "k", "f", "PXAT", ends())
	told("f", last, "k")
	unlock("f", func() { w.entry("DEL", "k") }, "k")
	w.pass(4000)
	call("g", reader, "lock", "k")
	call("h", reader, "lock", "k") // they come together
	w.begin()
	together := w.draw()
	w.entry("SET", "k", "S.4.g", "PXAT", ends())
	w.entry("ZADD", k.Sharers, ends(), "1:g", "-1", "S.4.g")
	told("g", together, "k")
	each(history.Granted, "h", []string{"k"}, func(e *history.Event) {
		e.Value, e.Token, e.ValidUntil = "g", together, w.now+(ttl-30)*1e6
	})
	unlock("g", func() {}, "k")
	w.pass(100)
	defer w.of("p", history.Closed, nil)
	if !upgrade {
		unlock("h", func() { w.entry("DEL", "k", k.Sharers) }, "k")
		return
	}
	call("i", writer, "lock", "k")
	w.begin()
	w.entry("ZADD", k.Queue, "NX", "4", member("i", writer))
	each(history.Upgrade, "h", []string{"k"}, nil) // under a value of its own, which is no newcomer's
	w.begin()
	w.entry("SET", "k", "h~2", "PXAT", ends())
	w.entry("DEL", k.Sharers)
	each(history.Upgraded, "h", []string{"k"}, nil)
	next := int64(0)
	unlock("h", func() {
		next = w.draw()
		w.entry("ZREM", k.Queue, member("i", writer))
		w.entry("SET", "k", "i", "PXAT", ends())
	}, "k")
	told("i", next, "k")
	unlock("i", func() { w.entry("DEL", "k") }, "k")
}

func TestUpgradeOfAReaderThatCameWithAnotherOvertakesNobody(t *testing.T) {
	w := newWorld()
	companyWith(w, true)
	verify(t, w.input(), "G14", "sharers", false)
}

func TestSharedLockCheckersDetectViolations(t *testing.T) {
	tests := []struct {
		guarantee, checker, name string
		spoil                    func(in *check.Input)
	}{
		{"G14", "beside whom", "a reader beside a writer", func(in *check.Input) {
			event(in.Events, history.Granted, "b").At = event(in.Events, history.Unlock, "a").At - 1e6
		}},
		{"G15", "beside whom", "permits beside a reader", func(in *check.Input) {
			event(in.Events, history.Granted, "d").At = event(in.Events, history.Unlock, "c").At - 1
		}},
		{"G15", "permits", "six of five", func(in *check.Input) {
			event(in.Events, history.Call, "e").Beside = protocol.KindOfPermits(3, 5)
		}},
		{"G14", "sharers", "a reader's entry is removed before it lets go", func(in *check.Input) {
			event(in.Events, history.Unlock, "b").At += 30e6
		}},
		{"G16", "all", "the other key was not taken", func(in *check.Input) {
			last(in.Entries, "SET", "l").Args = []string{"PUBLISH"}
		}},
		{"G16", "all", "a reader has it by no value", func(in *check.Input) {
			event(in.Events, history.Granted, "h").Value = ""
		}},
		{"G16", "none", "readers who came together stay", func(in *check.Input) {
			last(in.Entries, "DEL", "k").Args = []string{"PUBLISH"}
		}},
		{"G16", "none", "one of two keys stays", func(in *check.Input) {
			last(in.Entries, "DEL", "l").Args = []string{"PUBLISH"}
		}},
		{"G16", "none", "a reader stays who has failed", func(in *check.Input) {
			event(in.Events, history.Granted, "e").Kind = history.Failed
			event(in.Events, history.Unlock, "e").Kind = "nothing"
			event(in.Events, history.Unlocked, "e").Kind = "nothing"
			last(in.Entries, "DEL", "k", protocol.KeysOf("k").Sharers).Args = []string{"PUBLISH"}
		}},
		{"G10", "rising with sharers", "a writer has the token of readers before", func(in *check.Input) {
			event(in.Events, history.Granted, "f").Token = event(in.Events, history.Granted, "d").Token
		}},
		{"G14", "access", "a reader is refused", func(in *check.Input) {
			event(in.Events, history.Written, "b").Accepted = false
		}},
		{"G5", "no deserted key", "somebody waits, and nobody has it", func(in *check.Input) {
			event(in.Events, history.Call, "f").At -= 2e9
		}},
		{"G5", "nobody forgotten", "a reader is never answered", func(in *check.Input) {
			for _, kind := range []history.Kind{history.Granted, history.Write, history.Written, history.Unlock, history.Unlocked} {
				remove(in, kind, "b")
			}
		}},
	}
	for _, tt := range tests {
		t.Run(tt.checker+": "+tt.name, func(t *testing.T) {
			w := newWorld()
			company(w)
			verify(t, w.input(), tt.guarantee, tt.checker, false)
			in := w.input()
			tt.spoil(&in)
			verify(t, in, tt.guarantee, tt.checker, true)
		})
	}
}

// A script does not extend a key that has gained enough time by a move to another server.
func TestSharedKeyMayLiveLongerAfterSlotMigration(t *testing.T) {
	for command, broken := range map[string]bool{aof.Arrived: false, "PUBLISH": true} {
		w := newWorld()
		company(w)
		in := w.input()
		last(in.Entries, "PEXPIREAT", "k").Args[0] = command
		verify(t, in, "G14", "sharers", broken)
	}
}
