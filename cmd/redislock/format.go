//go:build unix

package main

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

// show prints the state of a key.
func (a *app) show(info redislock.Info, proclaimed string) {
	if a.json {
		s := survey.StateOf(info)
		s.Proclaim = proclaimed
		a.print(a.out, s)
		return
	}
	how := "free"
	if !info.Free {
		how = "held, " + info.Mode.String()
	}
	if info.Limit > 0 {
		how += fmt.Sprintf(", of %d permits", info.Limit)
	}
	if proclaimed != "" {
		how += ", known by " + shown(proclaimed)
	}
	fmt.Fprintf(a.out, "%s  %s: %s; %d waiting\n", info.At.Local().Format(time.TimeOnly), shown(info.Key), how, info.QueueLen)
	if len(info.Holders)+len(info.Queue) == 0 {
		return
	}
	table := newTable("", "OWNER", "HOST", "PID", "FOR", "LEASE LEFT", "TOKEN", "ID", "NOTE")
	row := func(place string, p redislock.Party, lease string) {
		since := "-"
		if !p.Since.IsZero() {
			since = max(0, info.At.Sub(p.Since)).Round(time.Second).String()
		}
		owner := shown(p.Owner)
		if p.Foreign {
			owner = "(another program)"
		}
		var note []string
		for _, name := range slices.Sorted(maps.Keys(p.Note)) {
			note = append(note, shown(name)+"="+shown(p.Note[name]))
		}
		table.row(place, owner, shown(p.Host), number(p.PID), since, lease, number(p.Token), p.ID, strings.Join(note, " "))
	}
	for _, p := range info.Holders {
		row("holder", p, left(p.Left))
	}
	for i, p := range info.Queue {
		row(strconv.Itoa(i+1), p, "-")
	}
	table.print(a.out)
}

// shown makes text from Redis safe for a terminal, since anybody may have written it.
func shown(s string) string {
	if s == "" {
		return "-"
	}
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }) {
		return strconv.Quote(s)
	}
	return s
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

// A table sizes its columns to fit their contents.
type table struct{ rows [][]string }

func newTable(head ...string) *table { return &table{[][]string{head}} }

func (t *table) row(cells ...string) { t.rows = append(t.rows, cells) }

func (t *table) print(w io.Writer) {
	whole := bufio.NewWriter(w) // avoids one system call per cell and another per gap
	columns := tabwriter.NewWriter(whole, 0, 0, 2, ' ', 0)
	for _, row := range t.rows {
		fmt.Fprintln(columns, strings.TrimRight(strings.Join(row, "\t"), "\t"))
	}
	_ = columns.Flush()
	_ = whole.Flush()
}
