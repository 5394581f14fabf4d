package simulation

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

var (
	seeds = flag.Int("seeds", 150, "how many seeds to run, with -short a quarter of them")
	first = flag.Uint64("first", 1, "the first of them")
	only  = flag.Uint64("seed", 0, "the only one to run; with -v its story is told")
	tries = flag.Int("tries", 1, "how often to run each seed")
	limit = flag.Int("limit", 3, "after how many failed seeds to stop")
)

func TestMain(m *testing.M) {
	flag.Parse()
	redis.SetLogger(&logging.VoidLogger{})
	os.Exit(m.Run())
}

// quietly runs f on one processor and without garbage collection, which would
// change the order of goroutines.
func quietly(f func()) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	f()
}

// manyPassed is how often callers pass a lock on among themselves in a third of the runs at least.
const manyPassed = 10

// TestSeeds simulates one seed after the other.
func TestSeeds(t *testing.T) {
	n := *seeds
	if testing.Short() {
		n /= 4
	}
	from, to := *first, *first+uint64(n)
	if *only != 0 {
		from, to = *only, *only+1
	}
	runs, failed, lines, began := 0, 0, 0, time.Now()
	passed, busy := 0, 0 // local handovers, and the runs with many
	for seed := from; seed < to && failed < *limit; seed++ {
		var s *story
		for range *tries {
			quietly(func() { s = simulate(t, seed) })
			runs++
			lines += len(s.lines)
			if passed += s.passed; s.passed >= manyPassed {
				busy++
			}
			if runs%50 == 0 {
				runtime.GC()
			}
			if len(s.violations) > 0 {
				failed++
				t.Errorf("seed %d:\n%s\n%s\nreplay: %s", seed, s, s.problems(), replay(seed))
				break
			}
		}
		if *only != 0 && !t.Failed() {
			t.Logf("\n%s", s)
		}
	}
	took := time.Since(began)
	t.Logf("%d runs, %d failed, %.0f a second, %d lines a story, %d local handovers, %d runs with %d or more",
		runs, failed, float64(runs)/took.Seconds(), lines/runs, passed, busy, manyPassed)
	if to-from >= 100 && busy < runs/3 {
		t.Errorf("in less than a third of the runs callers have passed locks on")
	}
}

// Stories in which the library was at fault, or this was taken for a fault. Not each try comes to the same moment.
func TestSeedsThatHaveFailed(t *testing.T) {
	tries := 5
	if testing.Short() {
		tries = 1
	}
	for _, seed := range []uint64{2004565, 3000870, 4002963, 4003348, 5001367, 8002731, 8002746, 42007149, 101014105, 104009005, 104025466, 105012695, 111005241, 1798167138, 1798169198, 1798169982, 1798171470, 1798172108, 1798430714, 1798532836, 1798537510} {
		for range tries {
			var s *story
			quietly(func() { s = simulate(t, seed) })
			if len(s.violations) > 0 {
				t.Errorf("seed %d:\n%s\n%s\nreplay: %s", seed, s, s.problems(), replay(seed))
				break
			}
		}
	}
}

// A seed has one story, but for what the library leaves to chance: the jitter of
// its back-off after failures, and the order in which it goes through the lines
// of several keys. The race detector shuffles goroutines: make check runs this without it.
func TestSameSeedSameStory(t *testing.T) {
	same, n := 0, min(*seeds, 60)
	if raceDetector {
		n = min(n, 3)
	}
	for seed := *first; seed < *first+uint64(n); seed++ {
		var a, b *story
		quietly(func() { a, b = simulate(t, seed), simulate(t, seed) })
		switch {
		case a.hash() == b.hash():
			same++
		case a.simple && !raceDetector:
			t.Errorf("seed %d had two stories, %x:\n%s\nand %x:\n%s", seed, a.hash(), a, b.hash(), b)
		}
	}
	t.Logf("%d of %d seeds have had the same story twice", same, n)
}
