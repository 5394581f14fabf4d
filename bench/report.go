package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// writeBetweenMarks replaces the part of a page that the benchmark writes.
func writeBetweenMarks(path, mark, text string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	begin, end := "<!-- "+mark+" -->\n", "<!-- /"+mark+" -->\n"
	before, rest, found := strings.Cut(string(page), begin)
	_, after, found2 := strings.Cut(rest, end)
	if !found || !found2 {
		return fmt.Errorf("%s lacks the marks %q and %q", path, begin, end)
	}
	return os.WriteFile(path, []byte(before+begin+text+end+after), 0o644)
}

// page returns the report and all plots, as a page in this folder.
func (r *results) page() string {
	d := new(document)
	d.text("# Benchmark results")
	d.text("`make bench` writes this page. [figures.txt](figures.txt) has every figure, [README.md](README.md) the scenarios and\n" +
		"the rules, and [docs/performance.md](../docs/performance.md) the summary.")
	d.WriteString(r.report())
	d.title("Plots")
	for _, c := range r.Samples.charts() {
		if len(c.bars) > 0 {
			d.text("![%s](../docs/performance/%s)", c.title, c.file)
		}
	}
	return strings.TrimSuffix(d.String(), "\n")
}

// report returns the targets, the failures and everybody's settings, in Markdown.
func (r *results) report() string {
	d := r.document()
	d.method(r)
	d.targets()
	d.failures()
	d.settings()
	return d.String()
}

// document returns an empty document about all samples but those of the peer earlierName.
func (r *results) document() *document {
	d := &document{contenders: everywhere()}
	d.samples = slices.DeleteFunc(slices.Clone(r.Samples), func(one sample) bool { return one.Peer == earlierName })
	return d
}

// method says how the figures were measured. Whatever was merged into the run is named.
func (d *document) method(r *results) {
	rounds := r.Rounds
	for _, later := range r.Added {
		rounds = max(rounds, later.Rounds)
	}
	readme := ""
	if n := d.samples.roundCount(readmeService); n > rounds {
		readme = fmt.Sprintf(" The README's table has %d rounds.", n)
	}
	d.text("%s %s Figures are medians of up to %d interleaved rounds of %s; those of a service are %d times as long. "+
		"Faults, overload and other long scenarios have one round by default.%s", r.course(), r.setup(), rounds, r.Span, serviceSpans, readme)
	for _, later := range r.Added {
		d.text("Measured separately, in rounds of %s: %s. %s %s", later.Span, strings.Join(later.Scenarios, ", "), later.course(), later.setup())
	}
}

// course says how the run went.
func (r run) course() string {
	took := time.Duration(r.Took * float64(time.Second)).Round(time.Second)
	text := fmt.Sprintf("One run of %v at commit `%s`", took, cmp.Or(r.Commit, "unknown"))
	if r.Steal != nil {
		text += fmt.Sprintf(", with %.1f %% CPU steal", *r.Steal*100)
	}
	if r.Left > 0 {
		text += fmt.Sprintf(", stopped before its last %d scenarios", r.Left)
	}
	return text + "."
}

// setup says where and with what was measured.
func (r run) setup() string {
	return fmt.Sprintf("Redis %s and the client share %d cores (%s, %s). "+
		"Versions: %s, go-redis %s, redsync %s, bsm/redislock %s, rueidislock %s, asynq %s.",
		r.Redis, r.CPUs, cmp.Or(r.CPU, "unknown CPU"), r.System, r.Go,
		r.Modules["github.com/redis/go-redis/v9"], r.Modules["github.com/go-redsync/redsync/v4"],
		r.Modules["github.com/bsm/redislock"], r.Modules["github.com/redis/rueidis"], r.Modules["github.com/hibiken/asynq"])
}

// A document is Markdown about samples.
type document struct {
	strings.Builder
	samples    samples
	contenders []contender
}

func (d *document) text(format string, a ...any)  { fmt.Fprintf(d, format+"\n\n", a...) }
func (d *document) title(format string, a ...any) { d.text("## "+format, a...) }

// table writes rows of cells under a head; the first column is text. A note explains saturationMark, if a cell has it.
func (d *document) table(head []string, rows [][]string) {
	line := func(cells []string) { fmt.Fprintf(d, "| %s |\n", strings.Join(cells, " | ")) }
	line(head)
	rule := make([]string, len(head))
	for i := range rule {
		rule[i] = "---:"
	}
	rule[0] = "---"
	line(rule)
	for _, row := range rows {
		line(row)
	}
	d.WriteByte('\n')
	if strings.Contains(strings.Join(slices.Concat(rows...), ""), saturationMark) {
		d.text("%s Near or past overload: in some rounds, %s.", saturationMark, saturation)
	}
}

// A cell shows some figures of one library in one scenario.
type cell func(of func(figure string) summary) string

// median shows the median of a figure, in units of so much.
func median(figure string, unit float64) cell {
	return func(of func(string) summary) string {
		if got := of(figure); got.rounds > 0 {
			return short(got.median / unit)
		}
		return notMeasured
	}
}

// medianAndRange shows the median of a figure and its range over the rounds, in units of so much.
func medianAndRange(figure string, unit float64) cell {
	return func(of func(string) summary) string {
		return median(figure, unit)(of) + rangeOf(of(figure).in(unit))
	}
}

// several shows several cells as one.
func several(cells ...cell) cell {
	return func(of func(string) summary) string {
		var parts []string
		for _, cell := range cells {
			parts = append(parts, cell(of))
		}
		return strings.Join(parts, " / ")
	}
}

// short writes a number with about three digits.
func short(n float64) string {
	switch magnitude := math.Abs(n); {
	case magnitude >= 1000:
		return thousands(n)
	case magnitude >= 100, n == math.Trunc(n):
		return strconv.FormatFloat(n, 'f', 0, 64)
	case magnitude >= 10:
		return strconv.FormatFloat(n, 'f', 1, 64)
	default:
		return strconv.FormatFloat(n, 'f', 2, 64)
	}
}

// thousands writes a whole number with commas: 12,345. From 10,000 on it is
// rounded to tens.
func thousands(n float64) string {
	if math.Abs(n) >= 10_000 {
		n = math.Round(n/10) * 10
	}
	text := strconv.FormatFloat(n, 'f', 0, 64)
	digits := strings.TrimPrefix(text, "-")
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	if strings.HasPrefix(text, "-") {
		return "-" + digits
	}
	return digits
}
