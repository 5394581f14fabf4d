//go:build unix

package cli

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mattn/go-runewidth"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/ui/survey"
)

// show prints the state of a key.
func (a *app) show(info redislock.Info) { a.showWith(info, a.jsonOf(info)) }

// jsonOf returns the JSON form of the state of a key.
func (a *app) jsonOf(info redislock.Info) survey.State {
	s := survey.StateOf(info)
	s.WaitingUnknown = a.server.Quorum
	return s
}

// showWith prints the state of a key, with what further requests have added to s.
func (a *app) showWith(info redislock.Info, s survey.State) {
	if a.JSON {
		a.Print(a.Out, s)
		return
	}
	how := stateOf(info)
	if s.Leader {
		how += ", leader"
	}
	if s.Proclaim != "" {
		how += " " + output.Shown(s.Proclaim)
	}
	if s.PausedFor > 0 {
		how += "; the restart guard holds new locks back for another " + left(time.Duration(s.PausedFor*float64(time.Second)))
	}
	how += "; " + waitersOf(s)
	if s.PauseUnknown {
		how += "; whether the restart guard holds new locks back is not known"
	}
	fmt.Fprintf(a.Out, "%s  %s: %s\n", info.At.Local().Format(time.TimeOnly), output.Shown(info.Key), how)
	if len(info.Holders)+len(info.Queue) == 0 {
		return
	}
	table := output.NewTable("", "OWNER", "HOST", "PID", "FOR", "LEASE LEFT", "TOKEN", "ID", "NOTE")
	row := func(place string, p redislock.Party, lease string) {
		var note []string
		for _, name := range slices.Sorted(maps.Keys(p.Note)) {
			note = append(note, output.Shown(name)+"="+output.Shown(p.Note[name]))
		}
		table.Row(place, ownerOf(p), output.Shown(p.Host), number(p.PID), age(info, p), lease, number(p.Token), p.ID, strings.Join(note, " "))
	}
	for _, p := range info.Holders {
		row("holder", p, left(p.Left))
	}
	for i, p := range info.Queue {
		row(strconv.Itoa(i+1), p, "-")
	}
	table.Print(a.Out)
}

// showChange prints the state of a key in one line.
func (a *app) showChange(info redislock.Info) {
	if a.JSON || len(info.Holders) == 0 {
		if !a.JSON {
			info.Queue = nil
		}
		a.show(info)
		return
	}
	p := info.Holders[0]
	fmt.Fprintf(a.Out, "%s  %s: %s, by %s, ID %s%s; %s\n",
		info.At.Local().Format(time.TimeOnly), output.Shown(info.Key), stateOf(info), called(p), p.ID, andMore(info), waitersOf(a.jsonOf(info)))
}

// waitersOf says how many wait for a key, as a phrase.
func waitersOf(s survey.State) string {
	if s.WaitingUnknown {
		return "waiters not known"
	}
	return fmt.Sprint(s.Waiting, " waiting")
}

// counted returns a count. If there may be more, it is a lower bound, and 0 is no answer.
func counted(n int, mayBeMore bool) string {
	switch {
	case !mayBeMore:
		return strconv.Itoa(n)
	case n == 0:
		return "not known"
	}
	return "≥ " + strconv.Itoa(n)
}

func stateOf(info redislock.Info) string {
	switch {
	case info.Free:
		return "free"
	case len(info.Holders) == 0:
		return nobody(info)
	case isPaused(info):
		return "kept for a caller that waits"
	case info.Holders[0].Foreign && info.Holders[0].Left < 0:
		return "taken, and never expires: it may be an application's data and no lock"
	}
	return "held, " + modeOf(info)
}

// isPaused reports whether the restart guard holds back a caller that has the key.
func isPaused(info redislock.Info) bool { return survey.StateOf(info).PausedFor > 0 }

// age says for how long a party has held the lock or waited for it.
func age(info redislock.Info, p redislock.Party) string {
	if p.Since.IsZero() || p.Since.Sub(info.At) > time.Second {
		return "-"
	}
	return max(0, info.At.Sub(p.Since)).Round(time.Second).String()
}

// andMore counts the holders after the first, as the end of a phrase.
func andMore(info redislock.Info) string {
	switch n := len(info.Holders); {
	case n >= survey.ListedHolders:
		return fmt.Sprintf(" and %d+ more", n-1)
	case n > 1:
		return fmt.Sprintf(" and %d more", n-1)
	}
	return ""
}

// modeOf says how a key is taken.
func modeOf(info redislock.Info) string {
	switch {
	case len(info.Holders) == 0 && info.MinHoldID != "":
		return "min-hold"
	case len(info.Holders) == 0:
		return "grace"
	case isPaused(info):
		return "restart guard"
	case info.Mode == redislock.Shared && len(info.Holders) >= survey.ListedHolders:
		return fmt.Sprintf("shared by %d+", len(info.Holders))
	case info.Mode != redislock.Permits:
		return info.Mode.String()
	}
	var taken int64
	for _, p := range info.Holders {
		taken += p.Weight
	}
	if len(info.Holders) >= survey.ListedHolders {
		return fmt.Sprintf("%d+ of %d permits", taken, info.Limit)
	}
	return fmt.Sprintf("%d of %d permits", taken, info.Limit)
}

// nobody describes a key that is taken although nobody holds it.
func nobody(info redislock.Info) string {
	if info.MinHoldID != "" {
		return "in a minimum hold, free in " + left(info.FreeIn)
	}
	return "in the grace period of a break, free in " + left(info.FreeIn)
}

func ownerOf(p redislock.Party) string {
	if p.Foreign {
		return "(another program)"
	}
	return output.Shown(p.Owner)
}

// narrowed cuts the end off a text from shown that takes more than width columns. A digest keeps it distinct.
func narrowed(s string, width int) string {
	if runewidth.StringWidth(s) <= width {
		return s
	}
	digest := sha256.Sum256([]byte(s))
	return runewidth.Truncate(s, width, fmt.Sprintf("...#%x", digest[:4]))
}

func number[N int | int64](n N) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

func left(d time.Duration) string {
	if d < 0 {
		return "no end"
	}
	return d.Round(100 * time.Millisecond).String()
}
