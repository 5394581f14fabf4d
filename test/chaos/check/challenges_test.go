package check_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/chaos/aof"
	"github.com/redislock/redislock/test/chaos/check"
	"github.com/redislock/redislock/test/chaos/history"
)

const toFrozen, toLive = ownvalue.ChallengePrefix + "mfrozen", ownvalue.ChallengePrefix + "mlive"

// mark tells the time of the step that is under way.
func (w *world) mark() {
	w.fence = noFence
	w.entry("DEL", "redislock:fence")
	w.draw()
}

// dismissal is a run in which a frozen process is granted one lease, does not answer its challenge, and has its other waiter
// skipped. The next manager answers. The frozen one thaws, and is served.
func dismissal(w *world) {
	a := w.lock("a", "k", "holder", 1000, false)
	b, c := w.lock("b", "k", "frozen", 500, false), w.lock("c", "k", "frozen", 500, false)
	d := w.lock("d", "k", "live", 1000, false)
	k := w.key("k")
	w.of("controller", history.Fault, func(e *history.Event) { e.Name, e.Target = "SIGSTOP", "frozen" })
	w.of("frozen", history.Stopped, nil)
	began := w.now
	w.unlock(a)
	w.events = slices.DeleteFunc(w.events, func(e history.Event) bool { return e.Kind == history.Granted && e.Op == "b" })
	b.granted = false

	w.pass(510)
	w.begin()
	w.expire("k")
	w.entry("SET", "k", toFrozen, "PXAT", fmt.Sprint(w.wall()+2500))
	w.pass(1500)
	w.begin()
	w.entry("ZREM", queueOf("k"), c.member())
	w.entry("ZADD", protocol.KeysOf("k").Skipped, c.score, c.member())
	w.entry("SET", "k", toLive, "PXAT", fmt.Sprint(w.wall()+1750))
	k.queue = []string{"d"}
	w.pass(1)
	w.begin()
	w.handOver("k")
	w.of("controller", history.Delayed, func(e *history.Event) { e.Target, e.TTL, e.Took = "frozen", 500e6, w.now-began })

	w.of("frozen", history.Resumed, nil)
	for _, back := range []*acquisition{b, c} {
		w.look(back)
	}
	for _, holder := range []*acquisition{d, b, c} {
		w.pass(20)
		w.unlock(holder)
	}
}

// dismissalAmongPermits has the same two challenges beside a holder of permits.
func dismissalAmongPermits(w *world) {
	kind, k := protocol.KindOfPermits(1, 1), protocol.KeysOf("k")
	member := "mfrozen:500:1:" + kind + ":b"
	for _, a := range []*acquisition{{name: "a", key: "k", process: "holder"}, {name: "b", key: "k", process: "frozen"}} {
		w.event(history.Call, a, func(e *history.Event) { e.Beside, e.Method, e.TTL = kind, "lock", 9000e6 })
	}
	w.begin()
	w.entry("SET", "k", "P.1.a", "PXAT", fmt.Sprint(w.wall()+9000))
	w.entry("ZADD", k.Sharers, fmt.Sprint(w.wall()+9000), "1:a", "-1", "P.1.a", "-1", "declared")
	w.begin()
	w.entry("ZADD", k.Queue, "NX", "1", member)
	w.of("frozen", history.Stopped, nil)
	w.begin()
	w.entry("ZADD", k.Sharers, fmt.Sprint(w.wall()+1500), "2:"+toFrozen, "-3", "P.1.a")
	w.pass(1501)
	w.begin()
	w.entry("ZREM", k.Sharers, "2:"+toFrozen)
	w.entry("ZREM", k.Queue, member)
	w.entry("ZADD", k.Skipped, "1", member)
	w.entry("ZADD", k.Sharers, fmt.Sprint(w.wall()+750), "2:"+toLive, "-3", "P.1.a")
	w.begin()
	w.entry("ZREM", k.Sharers, "2:"+toLive)
	w.mark()
	w.of("frozen", history.Resumed, nil)
}

func TestChallengesAreChecked(t *testing.T) {
	drop := func(e *aof.Entry) { e.Args = []string{"PUBLISH"} }
	about := func(in *check.Input, kind history.Kind) *history.Event { return event(in.Events, kind, "") }
	stoppedBriefly := func(in *check.Input) { about(in, history.Resumed).At = about(in, history.Stopped).At + 600e6 }
	amongPermits := func(in *check.Input, value string) *aof.Entry {
		return &in.Entries[slices.IndexFunc(in.Entries, func(e aof.Entry) bool { return slices.Contains(e.Args, "2:"+value) })]
	}
	for _, tt := range []struct {
		guarantee, checker, name string
		good                     func(*world)
		spoil                    func(*check.Input)
	}{
		{"G8", "owners", "it takes the key from a holder", dismissal, func(in *check.Input) {
			drop(last(in.Entries, "UNLINK", "k"))
		}},
		{"G4", "challenges", "it replaces one that is not overdue", dismissal, func(in *check.Input) {
			move(last(in.Entries, "SET", "k", toLive), 4, -10)
		}},
		{"G4", "challenges", "it lasts too long", dismissal, func(in *check.Input) {
			move(last(in.Entries, "SET", "k", toLive), 4, 2000)
		}},
		{"G2", "newcomers", "it ends with a grant past the line", dismissal, func(in *check.Input) {
			in.Undisturbed = func(string) bool { return true }
			drop(&in.Entries[slices.IndexFunc(in.Entries, func(e aof.Entry) bool { return slices.Contains(e.Args, toLive) })+1])
		}},
		{"G4", "nobody dismissed", "the process runs", dismissal, stoppedBriefly},
		{"G4", "nobody dismissed", "the time is not up", dismissal, func(in *check.Input) {
			move(last(in.Entries, "SET", "k", toFrozen), 4, 300)
		}},
		{"G4", "one lease", "the delay is too long", dismissal, func(in *check.Input) {
			about(in, history.Delayed).Took += 600e6
		}},
		{"G4", "challenges", "among permits, it replaces one that is not overdue", dismissalAmongPermits, func(in *check.Input) {
			move(amongPermits(in, toLive), 2, -10)
		}},
		{"G4", "nobody dismissed", "among permits, the process runs", dismissalAmongPermits, stoppedBriefly},
		{"G4", "nobody dismissed", "there is no challenge", dismissalAmongPermits, func(in *check.Input) {
			drop(amongPermits(in, toFrozen))
			about(in, history.Stopped).Kind = "nothing"
		}},
	} {
		t.Run(tt.checker+": "+tt.name, func(t *testing.T) {
			w := newWorld()
			tt.good(w)
			verify(t, w.input(), tt.guarantee, tt.checker, false)
			in := w.input()
			tt.spoil(&in)
			verify(t, in, tt.guarantee, tt.checker, true)
		})
	}
}
