package sharers_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/simulation/sharers"
)

// owners has them all let go of what they lose, but for one. Those that are named in deaf get no grants.
type owners struct {
	keeps string
	deaf  *string
}

func (owners) Name(value string) string { return value }
func (o owners) Hears(name string) bool { return o.deaf == nil || !strings.Contains(*o.deaf, name) }

func (o owners) Kept(name string, _ sharers.Step) string {
	if name == o.keeps {
		return "and had not let go of it"
	}
	return ""
}

func line(members ...string) map[string]float64 {
	queue := make(map[string]float64)
	for i, member := range members {
		kind, value, _ := strings.Cut(member, " ")
		queue[protocol.Member{Manager: "m", Seq: uint64(i), Kind: kind, Value: value}.String()] = float64(value[0])
	}
	return queue
}

const reader, writer = protocol.KindOfReader, "1x1"

// usual is a history in which all is well, a state each 100 ms: a writes, b and c read, d has
// three permits of five and then e, and f writes.
func usual() []sharers.State {
	some := protocol.KindOfPermits(3, 5)
	return []sharers.State{
		{Value: "a", Ends: 1000},
		{Value: "a", Ends: 1000, Queue: line(reader + " b")},
		{Value: "a", Ends: 1000, Queue: line(reader+" b", reader+" c", some+" d")},
		{
			Value: "S.1.b", Ends: 2000, Queue: line(some+" d", some+" e"),
			Sharers: map[string]float64{"S.1.b": -2, "1:b": 1500, "1:c": 2000},
		},
		{
			Value: "S.1.b", Ends: 2000, Queue: line(some+" d", some+" e", writer+" f"),
			Sharers: map[string]float64{"S.1.b": -1, "1:c": 2000},
		},
		{
			Value: "P.2.d", Ends: 2000, Queue: line(some+" e", writer+" f"),
			Sharers: map[string]float64{"P.2.d": -3, "declared": -5, "3:d": 2000},
		},
		{
			Value: "P.2.d", Ends: 2000, Queue: line(writer + " f"),
			Sharers: map[string]float64{"P.2.d": -3, "declared": -5, "3:e": 2000},
		},
		{Value: "f", Ends: 2000},
		{},
	}
}

// Each rule passes a good history, and finds what is wrong with the same once one thing in it is
// changed.
func TestLedgerDetectsViolations(t *testing.T) {
	tests := []struct {
		name, guarantee, says string
		spoil                 func(s []sharers.State, o *owners)
	}{
		{"all is well", "", "", func([]sharers.State, *owners) {}},
		{"a lease is cut", "G14", "is cut", func(s []sharers.State, _ *owners) { s[4].Sharers["1:c"] = 1200 }},
		{"a lease is cut by another's release", "G14", "lost the key", func(_ []sharers.State, o *owners) { o.keeps = "c" }},
		{"a writer loses the key", "G14", "lost the key", func(_ []sharers.State, o *owners) { o.keeps = "a" }},
		{"a phase comes back", "G14", "is there again", func(s []sharers.State, _ *owners) {
			s[8] = sharers.State{Value: "S.1.b", Ends: 3000, Sharers: map[string]float64{"S.1.b": -1, "1:g": 3000}}
		}},
		{"the key ends before a lease", "G14", "before the lease of c", func(s []sharers.State, _ *owners) {
			s[3].Ends, s[4].Ends = 1500, 1500
		}},
		{"more permits than there are", "G15", "6 permits are taken of 5", func(s []sharers.State, _ *owners) {
			s[5].Sharers["3:e"], s[5].Queue = 2000, line(writer+" f")
		}},
		{"somebody passes others", "G2", "f got in before d", func(s []sharers.State, _ *owners) {
			s[5] = sharers.State{Value: "f", Ends: 2000, Queue: s[3].Queue}
		}},
		{"a newcomer passes others", "G2", "g got in before", func(s []sharers.State, _ *owners) { s[4].Sharers["1:g"] = 2000 }},
		{"a reader who fits is not let in", "G3", "c stands first", func(s []sharers.State, _ *owners) {
			delete(s[3].Sharers, "1:c")
			s[3].Queue = s[2].Queue
			for member := range s[3].Queue {
				if strings.HasSuffix(member, ":b") {
					delete(s[3].Queue, member)
				}
			}
		}},
		{"a release leaves the key free", "G3", "f stands first", func(s []sharers.State, _ *owners) {
			s[7] = sharers.State{Queue: s[6].Queue}
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			states, o, found := usual(), &owners{}, []string{}
			tt.spoil(states, o)
			ledger := sharers.Ledger{Owners: o, Broken: func(guarantee, text string, _ ...string) {
				found = append(found, guarantee+": "+text)
			}}
			for i, state := range states {
				now := int64(100 * i)
				ledger.Step(state, sharers.Step{Number: i, From: now, To: now})
			}
			if tt.guarantee == "" {
				require.Empty(t, found)
				require.Equal(t, 6, ledger.Grants)
				return
			}
			require.Condition(t, func() bool {
				for _, text := range found {
					if strings.HasPrefix(text, tt.guarantee+": ") && strings.Contains(text, tt.says) {
						return true
					}
				}
				return false
			}, "%q", found)
		})
	}
}

// A release that can tell no waiter leaves the key free. A newcomer may take it, even if the waiters listen again by then.
func TestLedgerAdmitsANewCallerAfterAnUnconfirmedRelease(t *testing.T) {
	for deaf, want := range map[string]bool{"bc": false, "b": true} {
		found, queue := false, line(reader+" b", writer+" c")
		ledger := sharers.Ledger{Owners: owners{deaf: &deaf}, Broken: func(string, string, ...string) { found = true }}
		ledger.Step(sharers.State{Value: "a", Ends: 1000, Queue: queue}, sharers.Step{})
		ledger.Step(sharers.State{Queue: queue}, sharers.Step{From: 100, To: 100})
		deaf = ""
		ledger.Step(sharers.State{Value: "g", Ends: 1000, Queue: queue}, sharers.Step{From: 200, To: 200})
		require.Equal(t, want, found)
	}
}

// A newcomer may take a key that has expired with a challenge in it, but not before.
func TestLedgerAdmitsANewCallerAfterAChallengeHasExpired(t *testing.T) {
	for at, want := range map[int64]bool{900: true, 1100: false} {
		found, queue := false, line(writer+" b")
		ledger := sharers.Ledger{Owners: owners{}, Broken: func(guarantee, _ string, _ ...string) { found = found || guarantee == "G2" }}
		challenged := map[string]float64{"P.1.a": -3, "declared": -5, "6:redislock:challenge:m": 500}
		ledger.Step(sharers.State{Value: "P.1.a", Ends: 1000, Sharers: challenged, Queue: queue}, sharers.Step{})
		ledger.Step(sharers.State{Value: "g", Ends: 3000, Queue: queue}, sharers.Step{From: at, To: at})
		require.Equal(t, want, found, at)
	}
}

// A waiter that has missed its grant may come back to a place that it had, and to no other place ahead of the rest.
func TestLedgerTracksAllPositionsOfAWaiter(t *testing.T) {
	b := protocol.Member{Manager: "m", Seq: 1, Kind: writer, Value: "b"}.String()
	c := protocol.Member{Manager: "m", Seq: 2, Kind: writer, Value: "c"}.String()
	for claimed, want := range map[float64][]string{10: nil, 11: {"G2: b got in before c, who joined the line earlier"}} {
		for name, meanwhile := range map[string]map[string]float64{"it waits": {b: claimed, c: 30}, "it gets in at once": {b: 40, c: 30}} {
			var found []string
			ledger := sharers.Ledger{Owners: owners{}, Broken: func(guarantee, text string, _ ...string) {
				found = append(found, guarantee+": "+text)
			}}
			for i, state := range []sharers.State{
				{Value: "a", Ends: 1000},
				{Value: "a", Ends: 1000, Queue: map[string]float64{b: 10}},
				{Value: "b", Ends: 250},
				{Value: "a", Ends: 1000, Queue: map[string]float64{b: 20}}, // by a late request
				{Value: "b", Ends: 450},
				{Value: "a", Ends: 1000, Queue: map[string]float64{c: 30}},
				{Value: "a", Ends: 1000, Queue: meanwhile},
			} {
				now := int64(100 * i)
				ledger.Step(state, sharers.Step{Number: i, From: now, To: now})
			}
			last := sharers.Step{From: 700, To: 700}
			if meanwhile[b] != claimed {
				last.Claims = claimed
			}
			ledger.Step(sharers.State{Value: "b", Ends: 1000, Queue: map[string]float64{c: 30}}, last)
			require.Equal(t, want, found, "b claims %v, and %s", claimed, name)
		}
	}
}

// aliases are owners of which a value with a prime is a former value of the same acquisition.
type aliases struct{ owners }

func (aliases) Name(value string) string { return strings.TrimSuffix(value, "'") }

// A late request under a former value gives a reader a second hold, which its manager may release. The first may not go.
func TestLedgerExcusesOnlyTheSurplusHold(t *testing.T) {
	readers := func(values ...string) sharers.State {
		state := sharers.State{Value: "S.1.b", Ends: 2000, Sharers: map[string]float64{"S.1.b": -float64(len(values))}}
		for _, value := range values {
			state.Sharers["1:"+value] = 2000
		}
		return state
	}
	for stays, violations := range map[string]int{"b": 0, "b'": 1} {
		var found []string
		ledger := sharers.Ledger{Owners: aliases{owners{keeps: "b"}}, Broken: func(_, text string, _ ...string) { found = append(found, text) }}
		for i, state := range []sharers.State{readers("b"), readers("b", "b'"), readers(stays)} {
			now := int64(100 * i)
			ledger.Step(state, sharers.Step{Number: i, From: now, To: now})
		}
		require.Len(t, found, violations, "%s stays", stays)
	}
}

// One call of join.lua may give a free key to its first caller, and put the second into the line.
func TestLedgerLetsANewcomerPassOnlyWhoJoinsInTheSameStep(t *testing.T) {
	for waitedBefore, want := range map[bool][]string{false: nil, true: {"G2"}} {
		var found []string
		ledger := sharers.Ledger{Owners: owners{}, Broken: func(guarantee, _ string, _ ...string) { found = append(found, guarantee) }}
		queue := line(writer + " b")
		if waitedBefore {
			ledger.Step(sharers.State{Queue: queue}, sharers.Step{})
		}
		ledger.Step(sharers.State{Value: "a", Ends: 1000, Queue: queue}, sharers.Step{From: 100, To: 100})
		require.Equal(t, want, found)
	}
}
