package simulation

import (
	"fmt"
	"hash/fnv"
	"os"
	"slices"
	"strings"
	"time"
)

// A story is what happened, in the order of time. It is told when something has
// gone wrong.
type story struct {
	net        *network
	lines      []line
	names      [][2]string // pairs: what is unreadable in Redis, and who is meant
	violations []string
	simple     bool // no trouble, and one key
	passed     int  // how often a caller has passed a lock on to another
	congested  bool // a caller has joined a queue as it does in congestion
	aged       int  // how many grant messages had the age of the restart guard's marker
}

type line struct {
	at     time.Duration
	format string
	args   []any
}

// newStory returns a story that does not depend on the id of the process that tells it.
func newStory(n *network) *story {
	s := &story{net: n}
	for _, form := range []string{`"pid":%v`, `"pid" "%v"`, `pid %v`, `/%v/`} {
		s.call(fmt.Sprintf(form, os.Getpid()), fmt.Sprintf(form, "PID"))
	}
	return s
}

// add notes something. The arguments must not change in how they print.
func (s *story) add(format string, args ...any) {
	s.lines = append(s.lines, line{s.net.now(), format, args})
}

// violation notes that a guarantee was broken.
func (s *story) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	s.violations = append(s.violations, text)
	s.add("VIOLATION %s", text)
}

func (s *story) call(what, name string) { s.names = append(s.names, [2]string{what, name}) }

// named has the names in a text. The longest is looked for first, as an owner value begins
// with the id of its manager.
func (s *story) named(text string) string {
	longestFirst := func(a, b [2]string) int { return len(b[0]) - len(a[0]) }
	var pairs []string
	for _, pair := range slices.SortedStableFunc(slices.Values(s.names), longestFirst) {
		pairs = append(pairs, pair[:]...)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// String tells the story.
func (s *story) String() string {
	var text strings.Builder
	for _, l := range s.lines {
		fmt.Fprintf(&text, "%12s  ", seconds(l.at))
		fmt.Fprintf(&text, l.format, l.args...)
		text.WriteByte('\n')
	}
	return s.named(text.String())
}

// problems is what went wrong, shortly.
func (s *story) problems() string {
	return s.named(strings.Join(s.violations, "\n"))
}

func (s *story) hash() uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(s.String()))
	return h.Sum64()
}

// command prints a command as a reader of the story wants it.
type command []string

func (c command) String() string {
	switch name := strings.ToLower(c[0]); name {
	case "eval", "evalsha":
		count := integer(c[2])
		keys, args := []string(c[3:3+count]), []string(c[3+count:]) // no commands: either may be empty
		name = scriptName(c[1])
		switch name {
		case "acquire":
			text := fmt.Sprintf("acquire %s for %s, ttl %s, %s, waiter %s", keys[0], args[0], args[1], args[2], args[5])
			if args[6] != "" {
				text += ", place " + args[6]
			}
			return text
		case "join":
			return fmt.Sprintf("join %s for %s, ttl %s", keys[0], strings.Join(ownerValues(name, args), " "), args[0])
		case "release":
			text := fmt.Sprintf("release %s of %s", keys[0], args[0])
			if args[3] != "" {
				text += ", out of the queue"
			}
			return text
		case "free":
			return fmt.Sprintf("free %s of %s", keys[0], args[0])
		case "local_handover":
			return fmt.Sprintf("keep %s for %s, to %s; %s", keys[0], args[0], args[1], strings.Join(args[3:], " "))
		case "raise", "ring", "check", "inspect":
			return name + " " + keys[0]
		case "convert":
			return fmt.Sprintf("convert %s of %s, %s, to %s, %s", keys[0], args[0], args[1], args[2], args[3])
		case "extend":
			return fmt.Sprintf("extend %s of %s to %s", keys[0], args[0], args[1])
		default:
			return fmt.Sprintf("%s %s %q", name, strings.Join(keys[:min(1, count)], ""), strings.Join(args, " "))
		}
	default:
		return strings.Join(c, " ")
	}
}

// seconds prints a time of the simulation.
func seconds(d time.Duration) string { return fmt.Sprintf("%.6f", d.Seconds()) }
