package scripts

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

// join.lua has no model of its own. From each of many states, it has to do what one call of acquire.lua for each caller
// does, which is checked against the model.
func TestBatchJoinMatchesIndividualAcquires(t *testing.T) {
	p := placeOf("k")
	waiter := func(manager string, seq uint64, ttl int64) *caller {
		return &caller{place: p, manager: manager, value: fmt.Sprint("value:", seq), ttl: ttl, seq: seq}
	}
	callers := []*caller{waiter("m", 11, 30_000), waiter("m", 9, 30_000), waiter("m", 13, 30_000), waiter("m", 12, 30_000)}
	earlier, later := waiter("m", 1, 30_000), time.Now().Add(time.Hour).UnixMicro()
	stands := func(c *caller, score int64) []any { return []any{"zadd", p.queue, score, c.member()} }

	holders := []string{"", "foreign", earlier.value, callers[0].value, callers[1].value, callers[3].value}
	lines := map[string][][]any{
		"empty":               nil,
		"an own waiter":       {stands(earlier, 5)},
		"a stranger":          {stands(waiter("heard", 2, 30_000), 5)},
		"a longer TTL":        {stands(waiter("heard", 2, 40_000), 5)},
		"a dead waiter":       {stands(waiter("dead", 2, 30_000), 5)},
		"a clock set back":    {stands(earlier, later)},
		"a skipped waiter":    {{"zadd", p.skipped, later, earlier.member()}},
		"the first is there":  {stands(earlier, 5), stands(callers[0], 6)},
		"the third is there":  {stands(earlier, 5), stands(callers[2], 6)},
		"the others are back": {stands(callers[1], 5), stands(callers[2], 6), stands(callers[3], 7)},
	}
	for _, s := range startServers(t) {
		shortened := 0
		for name, line := range lines {
			for _, holder := range holders {
				for _, behind := range []*caller{nil, earlier} {
					setUp := slices.Clone(line)
					if holder != "" {
						setUp = append(setUp, []any{"set", p.lock, holder, "px", 60_000})
					}
					about := fmt.Sprintf("%s: %s, held by %q, behind another: %t", s.name, name, holder, behind != nil)
					want, _ := joinFrom(t, s, setUp, callers, behind, false, about)
					got, replies := joinFrom(t, s, setUp, callers, behind, true, about)
					require.Equal(t, want, got, about)
					if 0 < replies && replies < len(callers) {
						shortened++
					}
				}
			}
		}
		require.Positive(t, shortened, "%s: every caller took the work of acquire.lua", s.name)
	}
}

// An outcome is what the joins of several callers have led to, apart from times.
type outcome struct {
	early    bool // they were refused, as the waiter before them has not arrived
	held     []bool
	turns    []uint64
	holder   []string
	line     []string
	messages int
}

// joinFrom has the callers join, by one call or by a call for each, after the commands of setUp. It also returns how many
// replies join.lua gave, and requires that the callers are told their true places and the true time.
func joinFrom(t *testing.T, s *server, setUp [][]any, callers []*caller, behind *caller, together bool, about string) (o outcome, replies int) {
	s.reset(t)
	s.subscribe(t, channel+"m", true)
	s.subscribe(t, channel+"heard", true)
	first, commands := callers[0], slices.Clone(setUp)
	if together {
		join := protocol.Join{Keys: first.keys(), TTL: first.ttl, Manager: first.manager, Grants: channel, Behind: "", LastSeen: ""}
		if behind != nil {
			join.Behind = behind.member()
		}
		args := join.Append(nil, new(protocol.Loaded))
		for _, c := range callers {
			args = append(args, c.value, c.seq)
		}
		commands = append(commands, args)
	} else {
		for _, c := range callers {
			commands = append(commands, call{verb: "acquire", by: c, join: true, behind: behind}.commands(readScripts(), 0)...)
			behind = c
		}
	}
	a := s.call(t, commands...)
	answers := a.replies[len(setUp):]
	if err, failed := answers[0].(error); failed {
		require.Equal(t, "TRYAGAIN", kindOf(err), about)
		return outcome{early: true}, 0
	}
	o = outcome{holder: a.state[first.lock].text, line: a.state[first.queue].members(), messages: len(a.messages)}
	for i, c := range callers {
		r, err := protocol.DecodeJoin(answers[0], i+1)
		if together {
			replies = len(answers[0].([]any))
		} else {
			r, err = protocol.DecodeAcquire(answers[i])
		}
		require.NoError(t, err, about)
		require.LessOrEqual(t, r.Server.Microseconds(), a.ended, about)
		if at := slices.Index(o.line, c.member()); at >= 0 {
			require.EqualValues(t, a.state[c.queue].zset[at].score, r.Score, about)
		}
		o.held, o.turns = append(o.held, r.Held), append(o.turns, r.Turn)
	}
	return o, replies
}
