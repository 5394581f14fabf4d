//go:build unix

package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-runewidth"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/terminal"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/redislock/redislock/ui/survey"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// A board holds the display settings of top.
type board struct {
	every time.Duration
	sort  string
	rows  int
}

func (a *app) topCommand() *cobra.Command {
	b := board{}
	cmd := &cobra.Command{
		Use:   "top [PATTERN]",
		Short: "Show the locks with the most waiters, live",
		Long: `Top shows the locks with the most waiters, and how long they have been held, until you
press q or Ctrl-C. A figure with ≥ is a lower bound: top sees at most one handover of a lock
in each scan, and a holder tells its age only after 2 to 3 s. "deadlock?" marks the locks of
processes that have waited for each other for 5 s.

The pattern is the same as for ls. Like ls, top scans all keys of the database; it spends at
most a fifth of its time scanning.`,
		Args: arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case b.every < 100*time.Millisecond:
				return exit.Usagef("--every must be 100ms or more")
			case survey.Orders[b.sort] == nil:
				return exit.Usagef("--sort must be waiting, held, lease or key")
			case b.rows < 1:
				return exit.Usagef("--rows must be 1 or more")
			}
			pattern := "*"
			if len(args) > 0 {
				pattern = args[0]
			}
			return a.looking(cmd.Context(), func(ctx context.Context, m *redislock.LockManager) error {
				return a.top(ctx, m, pattern, b)
			})
		},
	}
	value.DurationVar(cmd.Flags(), &b.every, "every", "", 2*time.Second, "how often to refresh")
	cmd.Flags().StringVar(&b.sort, "sort", "waiting", "sort by waiting, held, lease or key")
	value.IntegerVar(cmd.Flags(), &b.rows, "rows", "", 20, "how many locks to show; a terminal shows as many as fit")
	return cmd
}

// reading is a survey.Reading as JSON.
type reading struct {
	At        time.Time      `json:"at"`
	Took      float64        `json:"took_seconds"`
	Locks     int            `json:"locks"`
	Waiting   int            `json:"waiting"`
	Contended int            `json:"contended"` // locks that somebody waits for
	Handovers int            `json:"handovers"` // a lower bound of those since the previous line of output
	Top       []survey.State `json:"top"`
	Deadlocks []string       `json:"possible_deadlocks,omitempty"` // their keys, as tables show them
	Error     string         `json:"error,omitempty"`              // if set, some locks may be missing

	WaitingUnknown bool   `json:"waiting_unknown,omitempty"` // Waiting and Contended are only lower bounds
	Away           string `json:"nodes_away,omitempty"`      // see survey.Gaps.Away
}

func (a *app) top(ctx context.Context, m *redislock.LockManager, pattern string, b board) error {
	onScreen := a.Out.IsTerminal() && !a.JSON
	if onScreen {
		// Switch to the alternate screen, hide the cursor and cut long lines; then restore all three.
		fmt.Fprint(a.Out, "\x1b[?1049h\x1b[?25l\x1b[?7l")
		defer fmt.Fprint(a.Out, "\x1b[?7h\x1b[?25h\x1b[?1049l")
		var restore func()
		ctx, restore = terminal.UntilQ(ctx)
		defer restore()
	}
	var s survey.Survey
	for first := true; ; first = false {
		r := s.Read(ctx, m, pattern)
		g := survey.ReadGraph(ctx, m, r, false)
		if first && len(r.Locks) == 0 && r.Err == nil && !onScreen && !strings.HasPrefix(pattern, "*") {
			a.hintAtPrefix(ctx, m, pattern)
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case first && r.Outage:
			return r.Err
		}
		slices.SortFunc(r.Locks, func(x, y survey.Lock) int { return survey.Orders[b.sort](&x, &y) })
		switch {
		case a.JSON:
			a.printReading(r, g, b)
		case onScreen:
			draw(a.Out, r, g)
		default:
			writeBoard(a.Out, r, g, b.rows, math.MaxInt)
			fmt.Fprintln(a.Out)
		}
		if err := a.Out.Failure(); err != nil {
			return err
		}
		timer := time.NewTimer(max(b.every-r.Took, 4*r.Busy))
		select {
		case <-ctx.Done():
			timer.Stop()
			return context.Cause(ctx)
		case <-timer.C:
		}
	}
}

func (a *app) printReading(r *survey.Reading, g *survey.Graph, b board) {
	line := reading{
		At: r.At, Took: r.Took.Seconds(), Locks: len(r.Locks), Waiting: r.Waiting, Contended: r.Contended,
		Handovers: r.Handovers, Top: []survey.State{}, WaitingUnknown: r.WaitingUnknown,
	}
	for _, key := range g.Deadlocked() {
		line.Deadlocks = append(line.Deadlocks, output.Shown(key))
	}
	if r.Err != nil {
		line.Error = r.Err.Error()
	}
	if r.Away != nil {
		line.Away = r.Away.Error()
	}
	for i := range r.Locks[:min(b.rows, len(r.Locks))] {
		line.Top = append(line.Top, g.State(&r.Locks[i]))
	}
	a.Print(a.Out, line)
}

// draw puts as much on the terminal as fits, in one piece, so that it does not flicker.
func draw(screen *output.Stream, r *survey.Reading, g *survey.Graph) {
	size := screen.Size()
	if size == nil || size.Row == 0 || size.Col == 0 {
		size = &unix.Winsize{Row: 24, Col: 80} // for terminals that report no size
	}
	var text, frame bytes.Buffer
	writeBoard(&text, r, g, max(1, int(size.Row)-4), min(max(24, int(size.Col)/3), output.WidestColumn))
	frame.WriteString("\x1b[H")
	for i, line := range strings.Split(strings.TrimRight(text.String(), "\n"), "\n") {
		if i == int(size.Row) {
			break
		}
		if i > 0 {
			frame.WriteString("\r\n")
		}
		line = runewidth.Truncate(line, int(size.Col), "")
		frame.WriteString("\x1b[K" + line) // erasing after a full line would take its last character
	}
	if bytes.Count(frame.Bytes(), []byte("\n")) < int(size.Row)-1 {
		frame.WriteString("\r\n\x1b[J")
	}
	_, _ = screen.Write(frame.Bytes())
}

func writeBoard(w io.Writer, r *survey.Reading, g *survey.Graph, rows, keyWidth int) {
	handovers := fmt.Sprint("≥ ", r.Handovers)
	if r.WaitingUnknown { // only locks with waiters count
		handovers = counted(r.Handovers, true)
	}
	fmt.Fprintf(w, "%s  taken: %s  contended: %s  waiters: %s  handovers: %s  scan: %v\n",
		r.At.Format(time.TimeOnly), counted(len(r.Locks), r.Err != nil), counted(r.Contended, r.WaitingUnknown),
		counted(r.Waiting, r.WaitingUnknown), handovers, r.Took.Round(time.Millisecond))
	if r.Away != nil {
		fmt.Fprintln(w, nodesAway+":", output.Printable(output.Message(r.Away)))
	}
	if r.Err != nil {
		fmt.Fprintln(w, "some locks may be missing:", output.Printable(output.Message(r.Err)))
	}
	if keys := g.Deadlocked(); len(keys) > 0 { // their rows may be too far down
		for i := range keys {
			keys[i] = narrowed(output.Shown(keys[i]), keyWidth)
		}
		fmt.Fprintln(w, "possible deadlock:", strings.Join(keys, " "))
	}
	t := output.NewTable("WAITING", "HELD FOR", "LEASE LEFT", "KEY", "MODE", "HOLDER", "HOST", "PID")
	for _, l := range r.Locks[:min(rows, len(r.Locks))] {
		holder, host, pid, lease, held := "(nobody)", "-", "-", left(l.FreeIn), "-"
		if len(l.Holders) > 0 {
			p := l.Holders[0]
			holder, host, pid, lease = narrowed(ownerOf(p), keyWidth), output.Shown(p.Host), number(p.PID), left(p.Left)
			if held = l.For.Truncate(time.Second).String(); l.AtLeast {
				held = "≥ " + held
			}
		}
		mode := modeOf(l.Info)
		if g.IsDeadlocked(l.Key) {
			mode += ", deadlock?"
		} else if l.Leader {
			mode = "leader"
		}
		t.Row(counted(l.QueueLen, l.WaitingUnknown), held, lease, narrowed(output.Shown(l.Key), keyWidth), mode, holder+andMore(l.Info), host, pid)
	}
	t.Print(w)
}
