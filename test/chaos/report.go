package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/test/chaos/check"
)

// A row is what came of one episode.
type row struct {
	fault    fault
	injected map[string]int // by kind
	report   check.Report
	broken   []string
	lost     int // of what a master that died had written, entries that its replica had not
}

// add adds what was found about some keys.
func (r *row) add(report check.Report, lost int) {
	r.lost += lost
	r.report.Operations += report.Operations
	r.report.Grants += report.Grants
	r.report.Overlaps += report.Overlaps
	r.report.Entries += report.Entries
	r.report.Examined = append(r.report.Examined, report.Examined...)
	r.report.Violations = append(r.report.Violations, report.Violations...)
	r.report.LeftOut += report.LeftOut
	r.report.Unknown = append(r.report.Unknown, report.Unknown...)
}

func (r row) losses() (text string) {
	if r.lost > 0 {
		text = fmt.Sprintf(", %d writes lost with a master", r.lost)
	}
	if r.fault.ofLosses() {
		text += fmt.Sprintf(", %d overlaps", r.report.Overlaps)
	}
	return text
}

// overlaps gives the totals of a run of losses.
func overlaps(rows []row) string {
	all := total(rows)
	return fmt.Sprintf("%d losses, %d locks acquired, %d overlaps", all.count(), all.report.Grants, all.report.Overlaps)
}

// judged are the guarantees that a history can break.
var judged = []string{"G1", "G2", "G3", "G4", "G5", "G6", "G7", "G8", "G9", "G10", "G11", "G12", "G13", "G14", "G15", "G16", "G20"}

// count tells how many faults were injected.
func (r row) count() (n int) {
	for _, kind := range r.injected {
		n += kind
	}
	return n
}

// failures counts what went wrong in the episode.
func (r row) failures() int {
	return len(r.report.Violations) + r.report.LeftOut + len(r.report.Unknown) + len(r.broken)
}

// wrong says what went wrong in the episode.
func (r row) wrong() []string {
	all := slices.Clone(r.broken)
	for _, key := range r.report.Unknown {
		all = append(all, key+": no time to find out whether the history is linearizable")
	}
	for _, v := range r.report.Violations {
		all = append(all, fmt.Sprint(v))
	}
	return all
}

// cell tells how often a guarantee was put to the test, and how often it was found
// broken.
func (r row) cell(guarantee string) string {
	broken := 0
	for _, v := range r.report.Violations {
		if v.Guarantee == guarantee {
			broken++
		}
	}
	facts := fmt.Sprint(r.report.Facts(guarantee))
	if broken > 0 {
		return fmt.Sprintf("**%d of %s**", broken, facts)
	}
	return facts
}

// total adds up the rows.
func total(rows []row) row {
	all := row{fault: fault{name: "**all**"}, injected: make(map[string]int)}
	for _, r := range rows {
		all.injected["all"] += r.count()
		all.add(r.report, r.lost)
		all.broken = append(all.broken, r.broken...)
	}
	return all
}

// summary gives the totals of a run.
func summary(rows []row) string {
	all := total(rows)
	return fmt.Sprintf("%d episodes, %d faults injected, %d calls, %d locks acquired, **%d violations**.\n",
		len(rows), all.count(), all.report.Operations, all.report.Grants, all.failures())
}

// table writes the rows in Markdown.
func table(rows []row) string {
	var b strings.Builder
	line := func(cells ...string) { fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | ")) }
	line(append([]string{"fault", "injected", "calls", "acquired"}, append(slices.Clone(judged), "violations")...)...)
	line(append([]string{"---"}, slices.Repeat([]string{"---:"}, 4+len(judged))...)...)
	for _, r := range append(rows, total(rows)) {
		name := r.fault.name
		if r.fault.second != (check.SecondClass{}) {
			name += " ²"
		}
		cells := []string{name, fmt.Sprint(r.count()), fmt.Sprint(r.report.Operations), fmt.Sprint(r.report.Grants)}
		for _, guarantee := range judged {
			cells = append(cells, r.cell(guarantee))
		}
		line(append(cells, fmt.Sprint(r.failures()))...)
	}
	return b.String()
}

// writeReport puts the summary into the page, between its marks.
func writeReport(path string, rows []row, seed uint64, jobs int, took time.Duration) error {
	version, err := exec.Command("redis-server", "--version").Output()
	if err != nil {
		return err
	}
	server := "Redis"
	if _, v, ok := strings.Cut(string(version), "v="); ok {
		server += " " + strings.Fields(v)[0]
	}
	run := fmt.Sprintf("%s %s, race detector on, seed %d, %d faults at a time, %v.\n\n", origin(), server, seed, jobs, took.Round(time.Second))
	return writePage(path, "make chaos", run+summary(rows))
}

// writeResults writes what came of each episode, for other programs.
func writeResults(path string, rows []row) error {
	type result struct {
		Fault, On                         string
		Calls, Acquired, Lost, Violations int
		Injected                          map[string]int // by kind
	}
	var all []result
	for _, r := range rows {
		all = append(all, result{
			r.fault.name, r.fault.on, r.report.Operations, r.report.Grants, r.lost, r.failures(), r.injected,
		})
	}
	text, err := json.MarshalIndent(all, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

// times lists what was injected, by kind.
func times(rows []row) string {
	kinds := make(map[string]int)
	for _, r := range rows {
		for name, n := range r.injected {
			kinds[name] += n
		}
	}
	names := make([]string, 0, len(kinds))
	for name := range kinds {
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(kinds[b]-kinds[a], cmp.Compare(a, b)) })
	for i, name := range names {
		names[i] = fmt.Sprintf("%s %d", name, kinds[name])
	}
	return "Injected: " + strings.Join(names, ", ") + ".\n"
}
