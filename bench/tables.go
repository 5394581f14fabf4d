package main

import (
	"fmt"
	"slices"
	"strings"
)

// targets says which targets were reached.
func (d *document) targets() {
	var rows [][]string
	met := 0
	for _, v := range d.samples.targets() {
		reached := "**no**"
		switch {
		case v.failed:
			v.ours = failed
		case !v.measured:
			reached = "not measured"
		case v.reached:
			reached = "yes"
			met++
		}
		rows = append(rows, []string{v.target, v.ours, v.against, v.ratio, reached})
	}
	d.title("Targets")
	d.text("The run reached %d of these %d targets.", met, len(rows))
	d.text("A ratio is that of the two medians, over the rounds that both libraries completed. The lowest and highest ratio within a round follow in brackets.")
	d.table([]string{"target", "ours", "against", "ratio", "reached"}, rows)
}

// keepsUp is the share of an earlier build's speed below which a ratio stands out.
const keepsUp = 0.97

// besideEarlier compares with an earlier build, if one took part. The table is printed, and not written to a page.
func (r *results) besideEarlier() string {
	var rows [][]string
	for _, scenario := range r.Samples.scenarios() {
		for _, figure := range []string{"pairs/s", waitFigure("hot", 99), waitFigure("free", 50)} {
			better, worse := redislockPeer.name, earlierName
			if figure != "pairs/s" { // less is better
				better, worse = worse, better
			}
			ratios := r.Samples.ratios(scenario, better, worse, figure)
			if ratios == nil {
				continue
			}
			times := summarize(ratios).median
			ratio, interval := hundredths(times), "–"
			if times < keepsUp {
				ratio = "**" + ratio + "**"
			}
			if low, high, ok := medianInterval(ratios); ok {
				interval = hundredths(low) + "–" + hundredths(high)
			}
			today, earlier := r.Samples.of(scenario, redislockPeer.name, figure), r.Samples.of(scenario, earlierName, figure)
			rows = append(rows, []string{scenario + ", " + figure, short(today.median), short(earlier.median), ratio, interval})
		}
	}
	d := new(document)
	if len(rows) > 0 {
		d.title("Beside an earlier build")
		d.text("The gain is the median of the rounds' ratios; above 1, today's build is better. It is bold if it is below %g.", keepsUp)
		d.table([]string{"scenario", "today", "earlier", "gain", "95 % interval"}, rows)
	}
	return d.String()
}

// failures says what went wrong, with one line for each scenario, library and kind of trouble.
func (d *document) failures() {
	var lines []string
	rounds := make(map[string]int) // by line
	for _, one := range d.samples {
		trouble := strings.ReplaceAll(one.Failure, "\n", "; ")
		if one.Figures["hung"] > 0 && trouble == "" {
			trouble = "callers were still waiting seconds after all others had finished"
			switch {
			case kindOf(one.Scenario) == ofSeveral:
				trouble += ", in a deadlock"
			case faultOf(one.Scenario) == "":
				trouble += ", for a key that nobody held"
			}
		}
		if trouble == "" && one.saturated() {
			trouble = saturation
		}
		if trouble == "" {
			continue
		}
		line := fmt.Sprintf("%s, %s: %s", one.Scenario, one.Peer, trouble)
		if rounds[line]++; rounds[line] == 1 {
			lines = append(lines, line)
		}
	}
	if lines != nil {
		d.title("Failures and saturation")
		for _, line := range lines {
			fmt.Fprintf(d, "- %s (rounds: %d)\n", line, rounds[line])
		}
		d.WriteByte('\n')
	}
}

// settings explains the settings of all who took part. Those with the same explanation share it.
func (d *document) settings() {
	var texts []string
	users := make(map[string][]string) // by text
	for _, c := range d.contenders {
		tookPart := slices.ContainsFunc(d.samples, func(one sample) bool { return one.Peer == c.name && topologyOf(one.Scenario) == c.on })
		if !tookPart || slices.Contains(users[c.why], c.name) {
			continue
		}
		if users[c.why] == nil {
			texts = append(texts, c.why)
		}
		users[c.why] = append(users[c.why], c.name)
	}
	d.title("Settings")
	d.text("[figures.txt](figures.txt) has the exact settings above each scenario's figures.")
	for _, text := range texts {
		fmt.Fprintf(d, "- **%s**: %s\n", strings.Join(users[text], "; "), text)
	}
	d.WriteByte('\n')
}
