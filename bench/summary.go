package main

import (
	"fmt"
	"strings"
	"time"
)

// headlines are the scenarios of the summary, described so that they need no legend.
var headlines = []struct{ scenario, text string }{
	{"keys/64x4", "64 keys, 4 managers competing for each"},
	{"contended/1x64", "one key, 64 callers of one manager"},
	{"contended/8x8-shuffled", "one key, 8 managers of 8 callers, in random order"},
	{"contended/8x8", "the same, queued manager by manager"},
	{"contended/16x1", "one key, 16 managers of one caller"},
	{"permits/5of16", "5 permits, 4 managers of 4 callers"},
	{"quorum/16", "quorum of three, 16 goroutines, a key each"},
	{"quorum/4x4", "quorum, one key, 4 managers of 4 callers"},
	{"cluster/16", "cluster of three, 16 goroutines, a key each"},
	{"cluster/8x8", "cluster, one key, 8 managers of 8 callers, queued manager by manager"},
}

// A headlineFigure is a row of the summary that is not a rate of locks.
type headlineFigure struct {
	scenario, figure, text string
	unit                   float64
}

var costs = []headlineFigure{
	{"contended/8x8-shuffled", "acquire-p50-us", "one key, 8 managers of 8 callers, in random order: median wait, ms", 1000},
	{"contended/8x8-shuffled", "acquire-p99-us", "the same: 99th percentile, ms", 1000},
	{"order", "out-of-order-%", "pairs of waiters served out of order, % (50 is random)", 1},
	{"parked/10000", "commands/s", "10,000 waiters on one key: Redis commands per second", 1},
	{"parked/10000", "drained/s", "the same waiters: served per second after the release", 1},
	{"takeover/0", "late-p50-ms", "takeover after a dead holder's lease ends, median, ms", 1},
	{"uncontended/1", "server-us/pair", "1 goroutine: Redis CPU per lock, µs", 1},
	{"uncontended/256", "server-us/pair", "256 goroutines: Redis CPU per lock, µs", 1},
}

var faults = []headlineFigure{
	{"quorum/16", "pairs/s", "quorum, healthy", 1},
	{"quorum/16-hung", "pairs/s", "one node hung", 1},
	{"quorum/16-killed", "pairs/s", "one node killed", 1},
	{"cluster/16-hung", "pairs/s", "cluster, beside a hung master", 1},
}

// inService are the columns of a service's tables.
var inService = []string{redislockPeer.name, redsyncPeer.name, redsyncUntuned.name, bsmPeer.name, rueidislockPeer.name}

// readmeFigures are the columns of the README's table, and the groups of its chart.
var readmeFigures = []headlineFigure{
	{readmeService, waitFigure("hot", 99), "hot key, 99th percentile", 1000},
	{readmeService, waitFigure("free", 50), "free key, median", 1000},
}

// readme returns the table that the project's README shows: what each level of safety costs a service.
func (r *results) readme() string {
	d := r.document()
	d.text("A service gets %s requests a second, with %g ms added to each round trip (`make bench`; %d cores shared with Redis).\n"+
		"Requests arrive at random in 4 managers, and hold a lock for 2 ms. 320 a second go to 4 hot keys; the others have a key each.\n"+
		"redsync and bsm/redislock poll every millisecond; redsync's default delay is 50 to 250 ms.\n"+
		"The last two rows wait for a replica. Figures are medians of %d rounds, with their range.",
		thousands(lightRate), millis(far), r.CPUs, d.samples.roundCount(readmeService))
	head := []string{"wait, ms"}
	for _, f := range readmeFigures {
		head = append(head, f.text)
	}
	var rows [][]string
	for _, library := range inChecklist {
		row := []string{library}
		for _, f := range readmeFigures {
			row = append(row, d.cell(f.scenario, library, medianAndRange(f.figure, f.unit)))
		}
		rows = append(rows, row)
	}
	d.table(head, rows)
	if ideal := r.idealHotKey(); ideal.rounds > 0 {
		d.text("[An ideal fair lock](bench/README.md#the-ideal-fair-lock), with one round trip for each handover, would give the hot key\n"+
			"%s ms. That figure is computed for the same arrivals.", medianAndRange("", 1000)(func(string) summary { return ideal }))
	}
	d.worstRate()
	return d.String()
}

// worstRate names the row of the summary's rates in which the library is furthest behind the fastest other one.
func (d *document) worstRate() {
	var worst summary
	var sentence string
	for _, table := range rateTables() {
		for _, row := range table.rows {
			for _, scenario := range []string{row.scenario, atRoundTrip(row.scenario, table.roundTrip)} {
				if ratio, best := d.ratioToBestPeer(scenario); ratio.rounds > 0 && (worst.rounds == 0 || ratio.median < worst.median) {
					worst, sentence = ratio, fmt.Sprintf("%s times that of %s (%s; %s)", hundredths(ratio.median), best, row.text, nameOfWay(scenario))
				}
			}
		}
	}
	if worst.rounds > 0 {
		d.text("In [the tables of locks per second](docs/performance.md#measured), redislock's worst rate is\n%s.", sentence)
	}
}

// summary returns the few tables that docs/performance.md shows.
func (r *results) summary() string {
	d := r.document()
	d.headlineWaits()
	d.headlineRates()
	d.headlineCosts()
	d.headlineFaults()
	d.scale(single, cluster)
	d.headlineOverload()
	d.headlineCrowd()
	d.headlineTransfers()
	d.text("### Method")
	d.method(r)
	return d.String()
}

// headlineWaits shows a service on loopback, and under the heavier load at the longest round trip.
func (d *document) headlineWaits() {
	var rows [][]string
	for _, scenario := range []string{serviceName(lightRate), atRoundTrip(serviceName(heavyRate), far)} {
		rows = append(rows, d.figureRows(inService, []headlineFigure{
			{scenario, waitFigure("hot", 99), describeService(scenario) + ": hot key, 99th percentile, ms", 1000},
			{scenario, waitFigure("free", 50), "free key, median, ms", 1000},
			{scenario, "server-us/pair", "Redis CPU per lock, µs", 1},
		})...)
	}
	if rows != nil {
		d.text("[The README's service](../README.md#performance), at other loads and distances:")
		d.table(append([]string{""}, inService...), rows)
	}
}

// timesPeer writes the ratio to another library.
func timesPeer(ratio summary, peer string) string {
	return fmt.Sprintf("**%s**%s × %s", hundredths(ratio.median), rangeOf(ratio), peer)
}

// A rateTable shows the locks per second of some scenarios, on loopback and at one round trip.
type rateTable struct {
	head      string
	roundTrip time.Duration
	rows      []rateRow
}

// A rateRow has a label for its table, and a text that needs no table around it.
type rateRow struct{ scenario, label, text string }

// rateTables returns the summary's tables of rates: those with a key for each goroutine, and the headlines.
func rateTables() []rateTable {
	free, others := rateTable{head: "goroutines, a key each", roundTrip: far}, rateTable{head: "scenario", roundTrip: near}
	for i, scenario := range uncontendedAt(0) {
		count := thousands(float64(goroutines[i]))
		text := count + " goroutines with a key each"
		if goroutines[i] == 1 {
			text = "one goroutine on a free key"
		}
		free.rows = append(free.rows, rateRow{scenario, count, text})
	}
	for _, h := range headlines {
		others.rows = append(others.rows, rateRow{h.scenario, h.text, h.text})
	}
	return []rateTable{free, others}
}

func (d *document) headlineRates() {
	d.text("Locks per second, and their ratio to those of the fastest other library. Brackets give the range over the rounds. " +
		"On a cluster, rueidislock is the only other library measured.")
	for _, table := range rateTables() {
		var rows [][]string
		for _, row := range table.rows {
			here, there := d.againstBestPeer(row.scenario), d.againstBestPeer(atRoundTrip(row.scenario, table.roundTrip))
			if here != notMeasured || there != notMeasured {
				rows = append(rows, []string{row.label, here, there})
			}
		}
		d.table([]string{table.head, "loopback", nameOfWay(atRoundTrip("", table.roundTrip))}, rows)
	}
}

const notMeasured = "–"

// ratioToBestPeer returns the library's rate as a multiple of that of the fastest other library, and that one's name.
func (d *document) ratioToBestPeer(scenario string) (summary, string) {
	best := d.samples.best(scenario, "pairs/s", namesOf(rival, topologyOf(scenario))...)
	return d.samples.ratio(scenario, redislockPeer.name, best, "pairs/s"), best
}

// againstBestPeer compares the library's rate with that of the fastest other library.
func (d *document) againstBestPeer(scenario string) string {
	ratio, best := d.ratioToBestPeer(scenario)
	ours := d.cell(scenario, redislockPeer.name, median("pairs/s", 1))
	if ratio.rounds == 0 {
		return ours
	}
	return ours + "; " + timesPeer(ratio, best)
}

func (d *document) headlineFaults() {
	libraries := []string{redislockPeer.name, redsyncAll.name, redsyncFast.name, rueidislockPeer.name}
	if rows := d.figureRows(libraries, faults); rows != nil {
		d.text("Faults on loopback, with 16 goroutines and a key each:")
		d.table(append([]string{"locks per second"}, libraries...), rows)
	}
}

func (d *document) headlineCosts() {
	libraries := []string{redislockPeer.name, redsyncPeer.name, bsmPeer.name, rueidislockPeer.name}
	d.text("Waiting and cost, on loopback:")
	d.table(append([]string{""}, libraries...), d.figureRows(libraries, costs))
}

func (d *document) headlineOverload() {
	libraries := []string{redislockPeer.name, redsyncPeer.name, bsmPeer.name, rueidislockPeer.name}
	var rows [][]string
	for _, o := range []overloading{overload, overload.onSharedKeys()} {
		keys := "free keys"
		if o.keys > 0 {
			keys = fmt.Sprint(o.keys, " shared keys")
		}
		for _, times := range o.demands {
			show := several(median(atDemand(times, "served-%"), 1), median(atDemand(times, "lost"), 1))
			rows = d.appendRow(rows, fmt.Sprintf("%s, %g × capacity", keys, times), o.name, libraries, show)
		}
	}
	if rows == nil {
		return
	}
	o := overload
	d.text("Overload, behind an imitated limit: a proxy gives Redis a capacity of %d locks a second without pipelining. "+
		"%d managers take locks with a deadline of %g s, and each renews one lock with a TTL of %g s. Redis stalls once, for %g s. "+
		"The requests that count arrive %g to %g s after the stall.",
		o.capacity, o.managers, requestTimeout.Seconds(), o.ttl.Seconds(), o.stall.Seconds(), o.recovery.Seconds(), (o.recovery + o.watch).Seconds())
	d.table(append([]string{"% served / renewed locks lost"}, libraries...), rows)
}

func (d *document) headlineCrowd() {
	libraries := []string{redislockPeer.name, impatientPeer.name, redsyncPeer.name, bsmPeer.name, rueidislockPeer.name}
	var rows [][]string
	for _, times := range crowdDemands {
		rows = d.appendRow(rows, fmt.Sprintf("%g × capacity", times), string(ofCrowd), libraries, median(atDemand(times, "finished/s"), 1))
	}
	if rows == nil {
		return
	}
	d.text("A crowded key. Jobs of %g ms arrive at random in %d managers, so the key's capacity is %g a second. "+
		"A job is cancelled %g s after it arrives. The wait timeout is %g s.",
		millis(crowd.work), crowd.managers, crowd.capacity(), crowd.deadline.Seconds(), crowdWait.Seconds())
	d.table(append([]string{"finished jobs per second"}, libraries...), rows)
}

func (d *document) headlineTransfers() {
	libraries := []string{redislockPeer.name, sheddingPeer.name, yieldingPeer.name, bsmPeer.name}
	show := func(of func(string) summary) string {
		return fmt.Sprintf("%s (%s)", median("finished/s", 1)(of), median(waitFigure("hot", 99), 1000)(of))
	}
	var rows [][]string
	for _, rate := range transferRates {
		scenario := transfersName(rate)
		rows = d.appendRow(rows, short(d.samples.common(scenario, "arrived/s")), scenario, libraries, show)
	}
	if rows == nil {
		return
	}
	d.text("Transfers hold 2 of %d accounts for %g ms, or give up after %g s. Served per second (99th percentile wait, ms):",
		accounts, millis(transferring.work), transferWait.Seconds())
	d.table([]string{
		"arrivals/s", "LockAll", fmt.Sprintf("LockAll, giving up after %v", shortWait), "LockAll, WithYield", bsmPeer.name + "'s ObtainMulti",
	}, rows)
}

// figureRows returns a row for each figure whose scenario was measured.
func (d *document) figureRows(libraries []string, figures []headlineFigure) (rows [][]string) {
	for _, f := range figures {
		rows = d.appendRow(rows, f.text, f.scenario, libraries, median(f.figure, f.unit))
	}
	return rows
}

// appendRow appends a row with a cell for each library, if the scenario was measured.
func (d *document) appendRow(rows [][]string, text, scenario string, libraries []string, show cell) [][]string {
	if d.samples.peers(scenario) == nil {
		return rows
	}
	row := []string{text}
	for _, library := range libraries {
		row = append(row, d.cell(scenario, library, show))
	}
	return append(rows, row)
}

// cell shows a library's figures in a scenario, and its state.
func (d *document) cell(scenario, library string, show cell) string {
	if d.samples.state(scenario, library) == failed {
		return failed
	}
	return show(func(figure string) summary { return d.samples.of(scenario, library, figure) }) + d.samples.mark(scenario, library)
}

// describeService returns, for example, "1,000 requests a second, + 2.3 ms".
func describeService(scenario string) string {
	name, _ := wayOf(scenario)
	_, rate, _ := strings.Cut(name, "/")
	return fmt.Sprintf("%s requests a second, %s", thousands(number(rate)), nameOfWay(scenario))
}

// nameOfWay returns what the tables call the way over which a scenario was measured: "loopback", or "+ 1 ms".
func nameOfWay(scenario string) string {
	_, roundTrip := wayOf(scenario)
	if roundTrip == "" {
		return "loopback"
	}
	return "+ " + strings.Replace(roundTrip, "ms", " ms", 1)
}

// scale shows what many managers cost on the topologies, as far as that was measured.
func (d *document) scale(on ...topology) {
	var rows [][]string
	for _, on := range on {
		for _, managers := range fleets[on] {
			of := func(figure string) summary { return d.samples.of(scaleName(on, managers), redislockPeer.name, figure) }
			if d.samples.rounds(scaleName(on, managers), redislockPeer.name) == nil {
				continue
			}
			name := thousands(float64(managers)) + ", one server"
			if on == cluster {
				name = thousands(float64(managers)) + ", cluster of three"
			}
			name += d.samples.mark(scaleName(on, managers), redislockPeer.name)
			if d.samples.state(scaleName(on, managers), redislockPeer.name) == failed {
				name += ": **" + failed + "**"
			}
			rows = append(rows, []string{
				name, median("connections/manager", 1)(of), median("server-B/connection", 1000)(of), median("commands/pair", 1)(of),
				several(median("in-B/pair", 1), median("out-B/pair", 1))(of), several(median("server-us/pair", 1), median("client-us/pair", 1))(of),
				several(median(waitFigure("free", 50), 1000), median(waitFigure("free", 99), 1000))(of),
			})
		}
	}
	if rows == nil {
		return
	}
	d.text("Many managers on loopback, each with %d locks a second, one in ten of them on a shared key. Each has held a lock for long, "+
		"and has waited for one, on every master. Commands include those inside scripts.", ratePerManager)
	d.table([]string{
		"managers", "connections of each", "Redis memory per connection, KB", "commands per lock", "bytes in / out",
		"CPU of Redis / client, µs", "free key: median / 99th percentile, ms",
	}, rows)
}
