package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSummary(t *testing.T) {
	require.Equal(t, summary{}, summarize(nil))
	require.Equal(t, summary{3, 1, 5, 3}, summarize([]float64{5, 1, 3}))
	require.Equal(t, summary{2.5, 1, 4, 4}, summarize([]float64{4, 3, 2, 1}))
}

func TestPercentile(t *testing.T) {
	require.Zero(t, percentile(nil, 50))
	var sorted []time.Duration
	for i := range 100 {
		sorted = append(sorted, time.Duration(i+1))
	}
	require.Equal(t, time.Duration(51), percentile(sorted, 50))
	require.Equal(t, time.Duration(100), percentile(sorted, 99))
	require.Equal(t, time.Duration(100), percentile(sorted, 100))
}

func TestInversionRate(t *testing.T) {
	require.Zero(t, inversions(nil))
	require.Zero(t, inversions([]int{0, 1, 2, 3}))
	require.Equal(t, 1.0, inversions([]int{3, 2, 1, 0}))
	require.InDelta(t, 1.0/6, inversions([]int{0, 2, 1, 3}), 1e-9)
	require.Equal(t, 0, overtaken([]int{0, 1, 2, 3}))
	require.Equal(t, 3, overtaken([]int{1, 2, 3, 0}))
}

func TestFairnessSpreadExcludesWarmUp(t *testing.T) {
	n, share := spread([]tally{{acquired: 90, settled: 10}, {acquired: 12, settled: 12}, {acquired: 8, settled: 8}})
	require.Equal(t, 4, n)
	require.InDelta(t, 0.4, share, 1e-9)
}

func measured(scenario, peer string, round int, figure string, value float64) sample {
	return sample{Scenario: scenario, Peer: peer, Round: round, Figures: figures{figure: value}}
}

func TestRatioIsOfTheMediansAndItsRangeOfTheRounds(t *testing.T) {
	s := samples{
		measured("x", "a", 0, "pairs/s", 100), measured("x", "b", 0, "pairs/s", 50),
		measured("x", "a", 1, "pairs/s", 10), measured("x", "b", 1, "pairs/s", 5),
		measured("x", "a", 2, "pairs/s", 90), measured("x", "b", 2, "pairs/s", 30),
		measured("x", "a", 3, "pairs/s", 60), // b failed
		{Scenario: "x", Peer: "b", Round: 3, Failure: "hangs", Figures: figures{"pairs/s": 1000}},
	}
	require.Equal(t, summary{90.0 / 30, 2, 3, 3}, s.ratio("x", "a", "b", "pairs/s"), "the last round counts for neither")
	require.Equal(t, 3, s.of("x", "b", "pairs/s").rounds)
	require.Equal(t, "a", s.best("x", "pairs/s", "b", "a", "nobody"))
	require.Equal(t, "", s.best("y", "pairs/s", "b", "a"))
	require.Equal(t, "hangs", s.failure("x", "b"))
}

func find(t *testing.T, all []verdict, target string) verdict {
	t.Helper()
	for _, v := range all {
		if strings.HasPrefix(v.target, target) {
			return v
		}
	}
	require.Fail(t, "no such target", target)
	return verdict{}
}

func TestTargetsAreEvaluated(t *testing.T) {
	s := samples{
		measured("contended/8x8@1ms", "redislock", 0, "pairs/s", 9000),
		measured("contended/8x8@1ms", "redsync", 0, "pairs/s", 1000),
		measured("contended/8x8@1ms", "bsm/redislock", 0, "pairs/s", 2990),
		measured("contended/8x8@1ms", "SET NX PX", 0, "pairs/s", 20_000), // is no peer
		measured("uncontended/1", lingerPeer.name, 0, "pairs/s", 1999),
		measured("uncontended/1", "SET NX PX", 0, "pairs/s", 100),
		measured("parked/10000", "redislock", 0, "heap-B/waiter", 601),
		{Scenario: "contended/16x1@1ms", Peer: "redislock", Figures: figures{"ping-us": 1100, "handoff-p50-us": 1370}},
		measured("renew/100000", "redislock", 0, "lost", 0),
	}
	all := s.targets()
	v := find(t, all, "+ 1 ms, one key, 8x8")
	require.True(t, v.measured && v.reached)
	require.Contains(t, v.target, "3 times bsm/redislock")
	require.Equal(t, "3.01", v.ratio)
	v = find(t, all, "1 goroutine, WithLinger")
	require.True(t, v.measured)
	require.False(t, v.reached)
	v = find(t, all, "10,000 parked waiters: heap")
	require.False(t, v.reached)
	require.True(t, find(t, all, "100,000 locks on auto-renew: lost").reached)
	require.False(t, find(t, all, "uncontended, 16 goroutines").measured)
	require.True(t, find(t, all, "+ 1 ms, one key, 16x1: a handover").reached)
}

func TestNumberFormatting(t *testing.T) {
	for n, text := range map[float64]string{
		0: "0", 1: "1", 1.5: "1.50", 12.34: "12.3", 123.4: "123", 999: "999", 1234: "1,234",
		12_345: "12,350", 1_234_567: "1,234,570", -1234: "-1,234",
	} {
		require.Equal(t, text, short(n))
	}
}

func someResults() *results {
	r := newResults()
	r.Redis, r.Rounds, r.Span = "7.0.15", 2, "1s"
	for round := range 2 {
		for _, scenario := range append(uncontendedAt(0), "contended/1x64", "contended/8x8", "contended/8x8-shuffled", "contended/16x1") {
			for i, c := range contenders() {
				r.Samples = append(r.Samples, sample{
					Scenario: scenario, Peer: c.name, Settings: "defaults", Round: round,
					Figures: figures{"pairs/s": float64(1000 * (i + round + 1)), "spread-%": float64(i), "acquire-p99-us": 100},
				})
			}
		}
	}
	r.Samples[0].Failure = "hangs"
	return r
}

func TestSummaryIsWrittenBetweenItsMarkers(t *testing.T) {
	page := filepath.Join(t.TempDir(), "page.md")
	const begin, end = "<!-- bench -->\n", "<!-- /bench -->\n"
	require.NoError(t, os.WriteFile(page, []byte("before\n"+begin+"old\n"+end+"after\n"), 0o644))
	r := someResults()
	for range 2 { // again, in place of the first
		require.NoError(t, writeBetweenMarks(page, "bench", r.summary()))
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		require.Equal(t, "before\n"+begin+r.summary()+end+"after\n", string(text))
	}
	require.NoError(t, os.WriteFile(page, []byte("no marks"), 0o644))
	require.ErrorContains(t, writeBetweenMarks(page, "bench", r.summary()), "lacks the marks")
}

// The summary compares with the fastest library, not with a floor. The report does not hide a missed target.
func TestSummaryNamesTheBestCompetitorAndMissedTargets(t *testing.T) {
	r := someResults()
	r.Commit = "abc1234"
	r.Samples = slices.DeleteFunc(r.Samples, func(s sample) bool { return s.Peer == asynqPeer.name }) // it has only permits
	text := r.summary()
	require.Contains(t, text, "commit `abc1234`")
	require.Contains(t, text, "| 16 | 1,500; **0.33** (0.25–0.40) × rueidislock | – |\n")
	require.Contains(t, r.report(), "| uncontended, 16 goroutines: 1.2 times rueidislock | 1,500/s | 4,500/s | 0.33 (0.25–0.40) | **no** |")
	require.NotContains(t, text, "quorum of three", "which was not measured")
}

func TestReportHasFailures(t *testing.T) {
	require.Contains(t, someResults().report(), "- uncontended/1, redislock: hangs (rounds: 1)\n")
}

// Who was not served at all has figures too, which say how many were stuck.
func TestDeadlockIsReported(t *testing.T) {
	r := newResults()
	r.Samples = samples{
		{Scenario: "several/2of6", Peer: redislockPeer.name, Figures: figures{"pairs/s": 100, "hung": 0}},
		{Scenario: "several/2of6", Peer: redsyncPeer.name, Figures: figures{"pairs/s": 0, "hung": 60}},
	}
	require.Contains(t, r.benchmarks(), "BenchmarkSeveral/shape=2of6/lib=redsync 1 60 hung 0 pairs/s\n")
	require.Contains(t, r.report(), "- several/2of6, redsync: callers were still waiting seconds after all others had finished, in a deadlock (rounds: 1)\n")
}

func TestResultsSurviveWriteAndRead(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "new")
	r := someResults()
	require.NoError(t, r.write(folder))
	back, err := readResults(filepath.Join(folder, "results.json"))
	require.NoError(t, err)
	require.Equal(t, r, back)
	text, err := os.ReadFile(filepath.Join(folder, "results.txt"))
	require.NoError(t, err)
	require.Contains(t, string(text), "\nBenchmarkContended/shape=8x8/lib=bsm-redislock 1 100 acquire-p99-us 3000 pairs/s 2 spread-%\n")
}

func TestPlots(t *testing.T) {
	folder := t.TempDir()
	require.NoError(t, someResults().draw(folder))
	files, err := os.ReadDir(folder)
	require.NoError(t, err)
	require.Len(t, files, 4, "those whose scenarios were measured")
	svg, err := os.ReadFile(filepath.Join(folder, "contended.svg"))
	require.NoError(t, err)
	require.Contains(t, string(svg), "rueidislock")
}

// someService returns results of a service over a network, with a tenth of the wait for ours.
func someService(scenario string) *results {
	r := newResults()
	for peer, wait := range map[string]float64{redislockPeer.name: 1000, bsmPeer.name: 10_000, redsyncPeer.name: 20_000} {
		f := figures{"server-us/pair": 1e6 / wait, "ping-us": 2000}
		for _, p := range percentiles {
			f[waitFigure("hot", p)], f[waitFigure("free", p)] = wait*float64(p), 2000+1e6/wait
		}
		r.Samples = append(r.Samples, sample{Scenario: scenario, Peer: peer, Figures: f})
	}
	return r
}

func TestServiceLatencyIsComparedWithTheBestCompetitor(t *testing.T) {
	r := someService("service/5000@2.3ms")
	const name = "5,000 requests a second, + 2.3 ms"
	hot, free := find(t, r.Samples.targets(), name+", hot key"), find(t, r.Samples.targets(), name+", free key")
	require.True(t, hot.reached)
	require.Equal(t, name+", hot key, 99th percentile: at most 0.4 of bsm/redislock", hot.target)
	require.Equal(t, "0.10", hot.ratio)
	require.False(t, free.reached)
	require.Equal(t, name+", free key, median: at most 1.05 of redsync", free.target)
	require.Contains(t, r.summary(), "| "+name+": hot key, 99th percentile, ms | 99 | 1,980 | – | 990 | – |\n")
}

func TestReadmeShowsTheRangeOverTheRounds(t *testing.T) {
	r := someService("service/1000@2.3ms")
	r.Rounds = 2
	for round, wait := range []float64{120_000, 9000, 3_000_000} {
		r.Samples = append(r.Samples, measured(readmeService, guardPeer.name, round, waitFigure("hot", 99), wait))
	}
	require.Contains(t, r.readme(), "with 2.3 ms added")
	require.Contains(t, r.readme(), "medians of 3 rounds")
	require.Contains(t, r.readme(), "| redislock | 99 | 3 |\n| redislock, WithRestartGuard | 120 (9.00–3,000) | – |\n")
	require.Contains(t, r.readme(), "| redislock, guard and WithReplicas | – | – |\n| SET NX and WAIT | – | – |\n\n")
	require.Contains(t, r.checklist(), "| 1,000 requests a second, + 2.3 ms: hot key, 99th percentile, ms | 99 | 120 | 1,980 | – | 990 | – | – | – |\n")
	require.Regexp(t, `up to 2 interleaved rounds .* The README's table has 3 rounds\.`, r.summary())

	c := r.Samples.serviceChart()
	require.Equal(t, summary{120, 9, 3000, 3}, c.bars[1].ranges[0])
	require.Equal(t, 3000.0, c.top())
	svg, err := c.svg()
	require.NoError(t, err)
	require.Contains(t, string(svg), ">1,980<")
}

func TestReadmeNamesTheWorstRate(t *testing.T) {
	r := &results{}
	for scenario, ours := range map[string]float64{"uncontended/1": 60, "contended/16x1@1ms": 40, "keys/64x4": 200} {
		r.Samples = append(r.Samples, measured(scenario, redislockPeer.name, 0, "pairs/s", ours),
			measured(scenario, bsmPeer.name, 0, "pairs/s", 100), measured(scenario, redsyncPeer.name, 0, "pairs/s", 50))
	}
	require.Contains(t, r.readme(), "\n0.40 times that of bsm/redislock (one key, 16 managers of one caller; + 1 ms).")
}

func TestGuardsTargetIsOnTheServiceWithOneMillisecondAdded(t *testing.T) {
	s := append(someService("service/1000@1ms").Samples, measured("service/1000@1ms", guardPeer.name, 0, waitFigure("hot", 99), 120_000))
	guard := find(t, s.targets(), "WithRestartGuard, + 1 ms, hot key")
	require.Equal(t, "1.21", guard.ratio)
	require.False(t, guard.reached)
}

// The ranks are those of the usual tables for the sign test.
func TestMedianConfidenceInterval(t *testing.T) {
	for n, want := range map[int][2]float64{0: {}, 5: {}, 6: {1, 6}, 9: {2, 8}, 20: {6, 15}, 100: {40, 61}} {
		var values []float64
		for i := range n {
			values = append(values, float64(n-i))
		}
		low, high, ok := medianInterval(values)
		require.Equal(t, want, [2]float64{low, high}, n)
		require.Equal(t, n >= 6, ok, n)
	}
}

// A higher rate and a shorter wait are both gains. An earlier build is on no page.
func TestGainOverAnEarlierBuild(t *testing.T) {
	r := &results{Samples: samples{
		measured("uncontended/1", redislockPeer.name, 0, "pairs/s", 96), measured("uncontended/1", earlierName, 0, "pairs/s", 100),
		measured("service/1000", redislockPeer.name, 0, "free-p50-us", 50), measured("service/1000", earlierName, 0, "free-p50-us", 100),
	}}
	require.Contains(t, r.besideEarlier(), "| uncontended/1, pairs/s | 96 | 100 | **0.96** | – |")
	require.Contains(t, r.besideEarlier(), "| service/1000, free-p50-us | 50 | 100 | 2.00 | – |")
	require.NotContains(t, r.page(), earlierName)
}

// someTopologies are the results of a run of some scenarios on several servers.
func someTopologies() *results {
	r := newResults()
	r.Redis, r.Rounds, r.Span, r.CPU = "7.0.99", 2, "1s", "another"
	for round := range 2 {
		for i, c := range everywhere() {
			for _, scenario := range []string{"quorum/1", "quorum/1-hung", "cluster/1"} {
				if c.on != topologyOf(scenario) {
					continue
				}
				f := figures{"pairs/s": float64(1000 * (i + round + 1)), "pair-p50-us": 1000, "pair-p99-us": 2000, "pair-max-us": 3000}
				if scenario == "quorum/1-hung" && c.role == rival {
					f = figures{"pairs/s": 0, "pair-p50-us": 4e6, "pair-p99-us": 4e6, "pair-max-us": 4e6, "hung": 1}
				}
				r.Samples = append(r.Samples, sample{Scenario: scenario, Peer: c.name, Settings: scenario, Round: round, Figures: f})
			}
		}
	}
	return r
}

func TestReportCoversAllTopologies(t *testing.T) {
	text := someTopologies().merge(someResults()).report()
	require.Contains(t, text, "Redis 7.0.15")
	require.Contains(t, text, "Redis 7.0.99")
	require.Contains(t, text, "- quorum/1-hung, redsync: callers were still waiting seconds after all others had finished (rounds: 2)\n")
}

func TestMergeKeepsOtherResultsAndRecordsTheirRun(t *testing.T) {
	folder := t.TempDir()
	main, before := someResults(), someTopologies()
	before.Redis = "6.9"
	require.NoError(t, before.merge(main).write(folder))
	for range 2 { // again, in place of the first
		earlier, err := readResults(filepath.Join(folder, "results.json"))
		require.NoError(t, err)
		require.NoError(t, someTopologies().merge(earlier).write(folder))
	}
	r, err := readResults(filepath.Join(folder, "results.json"))
	require.NoError(t, err)
	require.Equal(t, main.run, r.run)
	require.Equal(t, append(main.Samples, someTopologies().Samples...), r.Samples)
	require.Len(t, r.Added, 1)
	require.Equal(t, "7.0.99", r.Added[0].Redis)
	require.Equal(t, []string{"quorum/1", "quorum/1-hung", "cluster/1"}, r.Added[0].Scenarios)
	text, err := os.ReadFile(filepath.Join(folder, "results.txt"))
	require.NoError(t, err)
	require.Contains(t, string(text), "cpu: another\nBenchmarkQuorum/shape=1/lib=redislock 1 ")

	// Some of its scenarios once more.
	third := someTopologies()
	third.Redis = "7.1"
	third.Samples = slices.DeleteFunc(third.Samples, func(s sample) bool { return s.Scenario != "cluster/1" })
	r = third.merge(r)
	require.Len(t, r.Added, 2)
	require.Equal(t, []string{"quorum/1", "quorum/1-hung"}, r.Added[0].Scenarios)
	require.Equal(t, []string{"cluster/1"}, r.Added[1].Scenarios)
	require.Contains(t, r.report(), "Measured separately, in rounds of 1s: cluster/1. ")
	require.Len(t, r.Samples, len(main.Samples)+len(someTopologies().Samples))
}

func TestMethodIsOneParagraph(t *testing.T) {
	r := someResults()
	r.Left = 2
	_, method, _ := strings.Cut(r.summary(), "### Method")
	require.NotContains(t, strings.TrimSpace(method), "\n")
	require.Contains(t, method, "up to 2 interleaved rounds of 1s")
	require.Contains(t, method, "stopped before its last 2 scenarios")
}

func TestFailureAndSaturationAreShownForEveryLibrary(t *testing.T) {
	slow := figures{"ping-us": 50, "free-p50-us": 300_000}
	r := &results{Samples: samples{
		{Scenario: "service/1000", Peer: redislockPeer.name, Failure: "hangs"},
		{Scenario: "service/1000", Peer: redsyncPeer.name, Failure: "hangs"},
		{Scenario: "service/1000", Peer: bsmPeer.name, Figures: slow},
		{Scenario: "service/1000", Peer: rueidislockPeer.name, Figures: figures{"ping-us": 50, "free-p50-us": 300}},
		{Scenario: "uncontended/16", Peer: redislockPeer.name, Failure: "hangs"},
		{Scenario: "managers/1000", Peer: redislockPeer.name, Figures: slow},
		{Scenario: "cluster/300-managers", Peer: redislockPeer.name, Failure: "hangs"},
	}}
	for _, text := range []string{
		"| free key, median, ms | failed | failed | – | 300† | 0.30 |", "| 16 | failed | – |",
		"| 1,000, one server† |", "| 300, cluster of three: **failed** | – |",
	} {
		require.Contains(t, r.summary(), text)
	}
	require.Contains(t, r.report(), "- managers/1000, redislock: the median wait for a free key exceeded its round trips by over 2.5 ms")
	require.Contains(t, r.report(), "16 goroutines: 1.2 times the best peer | failed |  |  | **no** |")
	require.Regexp(t, `failed +failed +saturated\n`, r.figures())
}

func TestOneSaturatedRoundMarksItsCellsInEveryTable(t *testing.T) {
	r := new(results)
	add := func(round int, freeWait float64) {
		f := figures{"ping-us": 1000, waitFigure("free", 50): freeWait, waitFigure("hot", 99): 84_000}
		for _, scenario := range []string{readmeService, nearService, serviceName(lightRate)} {
			for _, peer := range []string{redislockPeer.name, guardPeer.name} {
				r.Samples = append(r.Samples, sample{Scenario: scenario, Peer: peer, Round: round, Figures: f})
			}
		}
	}
	pages := func() []string { return []string{r.readme(), r.checklist(), r.summary(), r.report()} }
	add(0, 1500)
	add(1, 1500)
	for _, page := range pages() {
		require.NotContains(t, page, "†")
	}
	add(2, 9000)
	for _, page := range pages() {
		require.Regexp(t, `\| (84|84 \(84–84\)|84,000 µs)† \|`, page)
		require.Contains(t, page, "|\n\n† Near or past overload: in some rounds, the median wait for a free key exceeded its round trips by over 2.5 ms.\n")
	}
	require.Contains(t, r.report(), "| 84,000 µs† | 84,000 µs† |")
	require.Regexp(t, `saturated +saturated\n`, r.figures())
}

func TestFiguresFitAScreen(t *testing.T) {
	text := someTopologies().merge(someResults()).figures()
	require.Regexp(t, `\npairs/s +1,500 ±33% +2,500 ±20% `, text)
	for line := range strings.Lines(text) {
		require.LessOrEqual(t, len(line), 120, line)
	}
}

func TestEachSettingIsExplainedOnce(t *testing.T) {
	text := someTopologies().merge(someResults()).report()
	for _, c := range everywhere() {
		require.Equal(t, 1, strings.Count(text, c.why), c.name)
	}
}

func TestMergeDropsTheServiceOfARateThatWasChosenAnew(t *testing.T) {
	at := func(rate int, others ...sample) *results {
		heavy := serviceName(rate)
		return &results{HeavyRate: rate, Samples: append(others, sample{Scenario: heavy}, sample{Scenario: atRoundTrip(heavy, far)})}
	}
	r := at(2000).merge(at(3000, sample{Scenario: "order"}))
	require.Equal(t, 2000, r.HeavyRate)
	require.Equal(t, []string{"order", "service/2000", "service/2000@2.3ms"}, r.Samples.scenarios())
}
