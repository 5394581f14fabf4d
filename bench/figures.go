package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
)

const figuresLegend = `Every figure of the run that results.md describes. README.md explains the scenarios.

A figure is the median of its rounds; ± is how far the farthest round was from it.
A pair is one acquire and its release. "us" is microseconds, "B" bytes, and "p99" the 99th percentile.
"x2" means twice the capacity.
`

// sideBySide is how many libraries share a table, so that its lines fit a screen.
const sideBySide = 4

// figures returns all settings and figures as plain text, scenario by scenario.
func (r *results) figures() string {
	d := r.document()
	d.WriteString(figuresLegend)
	for _, scenario := range d.samples.scenarios() {
		fmt.Fprintf(d, "\n== %s ==\n\n", scenario)
		peers := d.samples.peers(scenario)
		for _, peer := range peers {
			rounds := d.samples.rounds(scenario, peer)
			fmt.Fprintf(d, "%s: %s (rounds: %d)\n", peer, rounds[0].Settings, len(rounds))
		}
		for some := range slices.Chunk(peers, sideBySide) {
			d.figureTable(scenario, some)
		}
	}
	return d.String()
}

// figureTable writes a row for each figure, and a column for each of the peers.
func (d *document) figureTable(scenario string, peers []string) {
	var libraries, variants, states []string
	all := make(figures)
	for _, peer := range peers {
		library, variant, _ := strings.Cut(peer, ", ")
		libraries, variants = append(libraries, library), append(variants, variant)
		states = append(states, d.samples.state(scenario, peer))
		for _, one := range d.samples.rounds(scenario, peer) {
			maps.Copy(all, one.Figures)
		}
	}
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 3, ' ', 0)
	row := func(name string, cells []string) {
		if strings.Join(cells, "") != "" {
			fmt.Fprintf(w, "%s\t%s\n", name, strings.Join(cells, "\t"))
		}
	}
	row("", libraries)
	row("", variants)
	row("", states)
	for _, figure := range slices.Sorted(maps.Keys(all)) {
		var cells []string
		for _, peer := range peers {
			cells = append(cells, withDeviation(d.samples.of(scenario, peer, figure)))
		}
		row(figure, cells)
	}
	_ = w.Flush() // a strings.Builder does not fail
	d.WriteByte('\n')
	for line := range strings.Lines(table.String()) {
		fmt.Fprintln(d, strings.TrimRight(line, " \n"))
	}
}

// withDeviation writes a median, and how far the farthest round was from it.
func withDeviation(s summary) string {
	switch farthest := max(s.most-s.median, s.median-s.least); {
	case s.rounds == 0:
		return notMeasured
	case farthest == 0:
		return short(s.median)
	case s.median == 0:
		return "0 ±" + short(farthest)
	default:
		return fmt.Sprintf("%s ±%.0f%%", short(s.median), 100*farthest/math.Abs(s.median))
	}
}
