package check

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/test/chaos/aof"
	"github.com/redislock/redislock/test/chaos/history"
	"github.com/redislock/redislock/test/simulation/sharers"
)

// Keys that several may hold at a time have checks of their own. Of each call for such a key
// the event Call says in Beside how it is to be held, as a queue member does; of a call for
// several keys each has its own events.

// split returns the events about keys that several may hold. Each operation is known by its
// owner value and key there, as a call may have several keys.
func split(events []history.Event) (others, beside []history.Event) {
	shared := make(map[[2]string]bool)
	for _, e := range events {
		if e.Kind == history.Call && e.Beside != "" {
			shared[[2]string{e.Op, e.Key}] = true
		}
	}
	for _, e := range events {
		if !shared[[2]string{e.Op, e.Key}] {
			others = append(others, e)
			if e.Op != "" {
				continue
			}
		}
		if e.Op != "" {
			e.Op += "@" + e.Key
		}
		beside = append(beside, e)
	}
	if len(shared) == 0 {
		beside = nil
	}
	return others, beside
}

// checkSharers runs all checks of those keys.
func checkSharers(in Input) Report {
	r := newRun(in)
	for _, key := range r.keys {
		l := r.replay(key)
		r.checkTogether(key)
		r.checkTruth(key, l)
		r.checkRising(key)
		r.checkForgotten(key)
		r.checkDeserted(key, l)
	}
	checkLoss(r)
	checkChallenges(r)
	r.checkAccess()
	return r.report
}

// A belief is that somebody holds a key in one mode for a while.
type belief struct {
	op       *op
	mode     uint8
	weight   int64
	from, to int64
}

// beliefs returns what the caller could assume to be true. A caller that downgrades its lock stops writing when it
// makes the call; one that upgrades starts writing once it has the answer.
func (o *op) beliefs() (all []belief) {
	m := protocol.Member{Kind: o.call.Beside}
	mode, weight := m.ModeAndWeight()
	from, to := o.believes()
	for _, e := range o.converts {
		after := mode
		switch {
		case e.Kind == history.Downgrade:
			after = 2
		case e.Kind == history.Upgraded && e.Err == "":
			after = 1
		}
		if after != mode && e.At < to {
			all = append(all, belief{o, mode, weight, from, e.At})
			from, mode = e.At, after
		}
	}
	return append(all, belief{o, mode, weight, from, to})
}

// checkTogether checks that, as far as the callers believe, nobody holds a key together with a writer, no reader holds
// it together with permit holders, and the permits held do not exceed the limit.
func (r *run) checkTogether(key string) {
	var all []belief
	most := int64(0)
	for _, o := range r.byKey[key] {
		if _, limit, ok := strings.Cut(o.call.Beside, "/"); ok {
			most, _ = strconv.ParseInt(limit, 10, 64)
		}
		if o.granted != nil {
			all = append(all, o.beliefs()...)
		}
	}
	all = slices.DeleteFunc(all, func(b belief) bool { return b.to <= b.from })
	slices.SortFunc(all, func(a, b belief) int { return cmp.Compare(a.from, b.from) })
	var now []belief
	for _, b := range all {
		now = slices.DeleteFunc(now, func(other belief) bool { return other.to <= b.from })
		taken := b.weight
		for _, other := range now {
			taken += other.weight
			guarantee := "G14"
			if b.mode == 3 || other.mode == 3 {
				guarantee = "G15"
			}
			r.examined(guarantee, "beside whom", 1)
			if other.op != b.op && (b.mode != other.mode || b.mode == 1) {
				r.violation(guarantee, "beside whom", key, []string{other.op.name, b.op.name}, "%s (mode %d) held it beside %s (mode %d), for %s",
					b.op.name, b.mode, other.op.name, other.mode, milliseconds(min(b.to, other.to)-b.from))
			}
		}
		now = append(now, b)
		if b.mode == 3 {
			r.examined("G15", "permits", 1)
			if taken > most {
				r.violation("G15", "permits", key, []string{b.op.name}, "%d permits of %d were held as %s got its own", taken, most, b.op.name)
			}
		}
	}
}

// owners knows the callers for a Ledger.
type owners struct {
	*run
	key string
}

// Name: an acquisition has one value after another, with ~ and a number behind its own. A reader that came with
// another has that one's value until it converts the lock, and so keeps that one's name.
func (o owners) Name(value string) string {
	name, _, changed := strings.Cut(value, "~")
	op := o.op(name)
	if op == nil && !strings.HasPrefix(name, foreign) {
		return ""
	}
	converted := changed && op != nil && len(op.converts) > 0
	if converted && op.granted != nil && op.granted.Value != "" {
		name, _, _ = strings.Cut(op.granted.Value, "~")
	}
	return name
}

func (o owners) op(name string) *op { return o.ops[name+"@"+o.key] }

func (o owners) Kept(name string, step sharers.Step) string {
	op := o.op(name)
	if op == nil {
		return "" // another program may do what it wants
	}
	from, to := o.mono(step.From), o.mono(step.To+1)
	if op.granted == nil || from <= op.granted.At {
		return "" // given back
	}
	switch _, end := op.believes(); {
	case op.unlock != nil && to >= op.unlock.At-clockError:
	case to >= end && (op.done != nil || op.process.killed == math.MaxInt64): // the caller knew of its end
	default:
		return "and had not let go of it"
	}
	return ""
}

func (o owners) Hears(name string) bool {
	op := o.op(name)
	return op != nil && o.undisturbed(op.process)
}

// replay follows the key through the append-only file.
func (r *run) replay(name string) *sharers.Ledger {
	ledger := &sharers.Ledger{Owners: owners{r, name}, Broken: func(guarantee, text string, names ...string) {
		for i := range names {
			names[i] += "@" + name
		}
		r.violation(guarantee, "sharers", name, names, "%s", text)
	}}
	keys := protocol.KeysOf(name)
	state := sharers.State{Sharers: map[string]float64{}, Queue: map[string]float64{}}
	sets := map[string]*map[string]float64{keys.Sharers: &state.Sharers, keys.Queue: &state.Queue}
	changed, lost := false, false
	for i, e := range r.Entries {
		touched, forgot := change(&state, sets, name, e)
		changed, lost = changed || touched, lost || forgot
		if changed && (i+1 == len(r.Entries) || r.Entries[i+1].Step != e.Step) {
			from, to := r.log.Span(e.Step)
			ledger.Step(state, sharers.Step{Number: e.Step, From: from, To: to, Lost: lost})
			state.Sharers, state.Queue = maps.Clone(state.Sharers), maps.Clone(state.Queue)
			changed, lost = false, false
		}
	}
	r.examined("G14", "sharers", ledger.Grants)
	return ledger
}

// change applies an entry to a key. It reports whether the key changed, and whether a fault caused the change.
func change(s *sharers.State, sets map[string]*map[string]float64, name string, e aof.Entry) (touched, lost bool) {
	args := e.Args[1:]
	switch e.Args[0] {
	case "FLUSHALL", "FLUSHDB", aof.Restarted:
		s.Value = ""
		for _, set := range sets {
			*set = map[string]float64{}
		}
		return true, true
	case "DEL", "UNLINK":
		for _, arg := range args {
			if arg == name {
				s.Value, touched = "", true
			} else if set := sets[arg]; set != nil {
				*set, touched = map[string]float64{}, true
			}
		}
		return touched, false
	}
	if len(args) == 0 {
		return false, false
	}
	if set := sets[args[0]]; set != nil {
		return changeSet(*set, e.Args[0], args[1:]), false
	}
	if args[0] != name {
		return false, false
	}
	switch e.Args[0] {
	case "SET":
		s.Value, s.Ends = args[1], math.MaxInt64
		if len(args) == 4 {
			s.Ends, _ = parseInt(args[3])
		}
	case "PEXPIREAT", aof.Arrived:
		s.Ends, _ = parseInt(args[1])
	}
	return true, false
}

func changeSet(set map[string]float64, command string, args []string) bool {
	switch command {
	case "ZADD":
		onlyNew := args[0] == "NX"
		if onlyNew {
			args = args[1:]
		}
		for ; len(args) >= 2; args = args[2:] {
			if _, there := set[args[1]]; !there || !onlyNew {
				set[args[1]], _ = strconv.ParseFloat(args[0], 64)
			}
		}
	case "ZREM":
		for _, member := range args {
			delete(set, member)
		}
	case "ZPOPMIN":
		n := int64(1)
		if len(args) == 1 {
			n, _ = parseInt(args[0])
		}
		all := slices.SortedFunc(maps.Keys(set), func(a, b string) int {
			return cmp.Or(cmp.Compare(set[a], set[b]), strings.Compare(a, b))
		})
		for _, member := range all[:min(int(n), len(all))] {
			delete(set, member)
		}
	default:
		return false
	}
	return true
}

func parseInt(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }

// checkTruth checks that a caller that was granted the key holds it in Redis for as long as it was told, and that a
// caller that released it or was refused leaves nothing behind. So a call for several keys holds all or none.
func (r *run) checkTruth(key string, l *sharers.Ledger) {
	holds := make(map[string][]*sharers.Hold)
	for _, h := range l.Holds {
		holds[h.Name] = append(holds[h.Name], h)
	}
	others := make(map[string][]*op) // who have the key by the value of that one
	for _, o := range r.byKey[key] {
		if o.granted != nil && o.granted.Value != "" {
			others[o.granted.Value] = append(others[o.granted.Value], o)
		}
	}
	for _, o := range r.byKey[key] {
		name, _, _ := strings.Cut(o.name, "@")
		own := name
		if o.granted != nil {
			name = cmp.Or(o.granted.Value, name)
			r.examined("G16", "all", 1)
			last := int64(0)
			at := min(o.granted.At, o.granted.ValidUntil) // a process that stands still notes it when all is over
			for _, h := range holds[name] {
				if r.mono(h.Since.From) <= o.granted.At+clockError && (h.Until == nil || r.mono(h.Until.To+1) >= at-clockError) {
					last = max(last, r.mono(h.Ends))
				}
			}
			if last+clockError < o.granted.ValidUntil {
				r.violation("G16", "all", key, []string{o.name}, "%s was told that it holds it until %s after Redis says",
					o.name, milliseconds(o.granted.ValidUntil-last))
			}
		}
		r.checkNone(o, holds[own], others[own])
	}
}

// atOnce is how long what a call gets may stay after it has failed: a request that was on its way
// is undone once it has been answered.
const atOnce = int64(200e6)

// checkNone checks what Redis holds under o's owner value, which other callers may have shared.
func (r *run) checkNone(o *op, holds []*sharers.Hold, others []*op) {
	last := int64(0)
	for _, other := range others {
		if other.unlocked == nil || other.unlocked.Err != "" {
			return
		}
		last = max(last, other.unlocked.At)
	}
	unlocked := o.unlocked != nil && o.unlocked.Err == ""
	if !r.undisturbed(o.process) || !unlocked && o.failed == nil {
		return
	}
	r.examined("G16", "none", 1)
	for _, h := range holds {
		ended := r.mono(h.Ends)
		if h.Until != nil {
			ended = min(ended, r.mono(h.Until.From))
		}
		until := int64(0)
		if unlocked {
			until = o.unlocked.At
		} else {
			since := max(o.failed.At, min(r.mono(h.Since.To+1), r.mono(h.Ends)))
			until = since + atOnce
			until += r.pauses.overlap(since, until)
		}
		until = max(until, last)
		if ended > until+clockError+r.Slack.Nanoseconds() {
			r.violation("G16", "none", o.key, []string{o.name}, "%s was done with it, and Redis had it for %s more", o.name, milliseconds(ended-until))
		}
	}
}

// checkRising: who calls after another was granted gets a higher token, or the same if both are in
// company.
func (r *run) checkRising(key string) {
	grants := slices.DeleteFunc(slices.Clone(r.byKey[key]), func(o *op) bool { return o.granted == nil })
	slices.SortStableFunc(grants, func(a, b *op) int { return cmp.Compare(a.granted.At, b.granted.At) })
	var highest *op
	next := 0
	for _, o := range r.byKey[key] { // in the order of the calls
		for ; next < len(grants) && grants[next].granted.At < o.call.At; next++ {
			if highest == nil || grants[next].granted.Token >= highest.granted.Token {
				highest = grants[next]
			}
		}
		if highest == nil || o.granted == nil {
			continue
		}
		r.examined("G10", "rising with sharers", 1)
		alone := o.call.Beside == alone || highest.call.Beside == alone
		if o.granted.Token < highest.granted.Token || alone && o.granted.Token == highest.granted.Token {
			r.violation("G10", "rising with sharers", key, []string{highest.name, o.name},
				"%s got token %d, and %s, which called later, %d", highest.name, highest.granted.Token, o.name, o.granted.Token)
		}
	}
}

// alone is what Beside says of a writer.
const alone = "1x1"

// checkAccess: the guarded resource lets in who holds a key alone, or reads.
func (r *run) checkAccess() {
	for _, key := range r.keys {
		redrawn := r.redrawn(key)
		for _, o := range r.byKey[key] {
			if o.granted == nil || slices.ContainsFunc(o.converts, func(e *history.Event) bool { return e.Err != "" }) {
				continue // whose token changes when nobody knows
			}
			from, to := o.believes()
			for i := 0; i+1 < len(o.writes); i++ {
				begun, answered := o.writes[i], o.writes[i+1]
				if begun.Kind != history.Write || answered.Kind != history.Written || answered.Err != "" || begun.At < from || answered.At > to {
					continue
				}
				r.examined("G14", "access", 1)
				if !answered.Accepted && !redrawn[begun.Token] {
					r.violation("G14", "access", key, []string{o.name}, "%s was refused with token %d while it held the lock", o.name, begun.Token)
				}
			}
		}
	}
}

// redrawn returns the readers' tokens that Redis has replaced while their phase went on, as it does on another server.
func (r *run) redrawn(key string) map[int64]bool {
	set, replaced, current := protocol.KeysOf(key).Sharers, make(map[int64]bool), int64(0)
	phase := ""
	for _, e := range r.Entries {
		args := e.Args
		switch last := args[len(args)-1]; {
		case len(args) < 4 || !strings.EqualFold(args[0], "ZADD") || args[1] != set:
		case last == "token":
			replaced[current] = true
			current, _ = strconv.ParseInt(strings.TrimPrefix(args[len(args)-2], "-"), 10, 64)
		case strings.HasPrefix(last, "S.") && last != phase:
			phase = last
			current, _ = strconv.ParseInt(strings.Split(last, ".")[1], 10, 64)
		}
	}
	return replaced
}

// checkDeserted: once all faults are over, nobody waits for longer than a second for a key that
// nobody has by then.
func (r *run) checkDeserted(key string, l *sharers.Ledger) {
	if r.HealedAt == 0 {
		return
	}
	begin := r.HealedAt + int64(r.MaxTTL)
	var waits, held intervals
	for _, o := range r.byKey[key] {
		if from, to := o.waits(); !o.try && o.call.Method != "all" { // which waits for another key, maybe
			waits.add(max(from, begin), to)
		}
	}
	for _, h := range l.Holds {
		to := r.mono(h.Ends)
		if h.Until != nil {
			to = min(to, r.mono(h.Until.To+1))
		}
		held.add(r.mono(h.Since.From), to)
	}
	waits.sort()
	held.sort()
	r.examined("G5", "no deserted key", len(waits.list))
	deserted := waits.without(&held)
	for _, gap := range deserted.list {
		if gap.to-gap.from > int64(mayWait+r.Slack)+r.pauses.overlap(gap.from, gap.to) {
			r.violation("G5", "no deserted key", key, nil, "nobody held it for %s, while somebody waited", milliseconds(gap.to-gap.from))
		}
	}
}
