package simulation

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

var (
	seeds   = flag.Int("seeds", 150, "how many seeds to run, with -short a quarter of them")
	first   = flag.Uint64("first", 1, "the first of them")
	only    = flag.Uint64("seed", 0, "the only one to run, as with -exact; with -v its story is told")
	tries   = flag.Int("tries", 1, "how often to run each seed")
	limit   = flag.Int("limit", 3, "after how many failed seeds to stop")
	brief   = flag.Bool("brief", false, "tell only the first violation of a failed seed, not its story")
	digests = flag.Bool("digests", false, "tell a digest of each story")
	exact   = flag.Bool("exact", false, "run with a Go runtime that leaves nothing to chance")
	workers = flag.Int("workers", 1, "among how many processes to divide the seeds; more than one as with -exact")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if !isExact && (*exact || *only != 0 || *workers > 1) {
		if code, ran := runExactly(); ran {
			os.Exit(code)
		}
	}
	redis.SetLogger(&logging.VoidLogger{})
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}

// quietly runs f on one processor and without garbage collection, which would
// change the order of goroutines.
func quietly(f func()) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	f()
}

// A scenario tells the story of a seed.
type scenario func(t *testing.T, seed uint64) *story

// passes runs a seed, and fails the test if the story has a violation.
func (play scenario) passes(t *testing.T, test string, seed uint64) (s *story, ok bool) {
	quietly(func() { s = play(t, seed) })
	if told++; told%20 == 0 {
		runtime.GC()
	}
	if *digests {
		fmt.Printf("digest %d %x\n", seed, s.hash())
	}
	switch {
	case len(s.violations) == 0:
		return s, true
	case *brief:
		first, _, _ := strings.Cut(s.problems(), "\n")
		t.Errorf("seed %d: %s", seed, first)
	default:
		t.Errorf("seed %d:\n%s\n%s\nreplay: %s", seed, s, s.problems(), replay(test, seed))
	}
	return s, false
}

// told counts the stories of this process.
var told int

// each runs the seeds that the flags ask for, shows each story to f, and returns how many there were.
func (play scenario) each(t *testing.T, f func(*story)) (runs int) {
	n := *seeds
	if testing.Short() {
		n /= 4
	}
	from, to := *first, *first+uint64(n)
	if *only != 0 {
		from, to = *only, *only+1
	}
	failed, lines, congested, began := 0, 0, 0, time.Now()
	for seed := from; seed < to && failed < *limit; seed++ {
		for range *tries {
			s, ok := play.passes(t, t.Name(), seed)
			runs, lines = runs+1, lines+len(s.lines)
			if s.congested {
				congested++
			}
			if f(s); !ok {
				failed++
				break
			}
			if *only != 0 {
				t.Logf("\n%s", s)
			}
		}
	}
	t.Logf("%d runs, %d failed, %.0f a second, %d lines a story", runs, failed, float64(runs)/time.Since(began).Seconds(), lines/max(runs, 1))
	t.Logf("%d runs with a join in congestion", congested)
	if runs >= 1000**tries && congested == 0 {
		t.Error("no caller has joined a queue in congestion")
	}
	return runs
}

// manyPassed is how often callers pass a lock on among themselves in a third of the runs at least.
const manyPassed = 10

// TestSeeds plays the fine scenario.
func TestSeeds(t *testing.T) {
	passed, busy := 0, 0 // local handovers, and the runs with many
	runs := scenario(simulate).each(t, func(s *story) {
		if passed += s.passed; s.passed >= manyPassed {
			busy++
		}
	})
	t.Logf("%d local handovers, %d runs with %d or more", passed, busy, manyPassed)
	if runs >= 100**tries && busy < runs/3 {
		t.Errorf("in less than a third of the runs callers have passed locks on")
	}
}

// Stories in which the library was at fault, or this was taken for a fault. Not each try comes to the same moment.
func TestRegressionSeeds(t *testing.T) {
	tries := 5
	if testing.Short() {
		tries = 1
	}
	for _, seed := range []uint64{285, 971, 1799158899, 1799150941, 650, 860, 906, 1330, 7688, 803626, 2004565, 3000870, 4002963, 4003348, 5001367, 8002731, 8002746, 42007149, 101014105, 104009005, 104025466, 105012695, 111005241, 1798167138, 1798169198, 1798169982, 1798171470, 1798172108, 1798430714, 1798532836, 1798537510, 1798725583, 1799093325} {
		for range tries {
			if _, ok := scenario(simulate).passes(t, "TestSeeds", seed); !ok {
				break
			}
		}
	}
}

// With -exact a seed has the same story in another process, whatever that has run before. The rare exception is left
// to what the overlay does not reach, such as the addresses by which a large map with pointers as keys is ordered. With
// the ordinary runtime one story is certain only of a seed without faults and with one key, and only without the race detector.
func TestSameSeedSameTrace(t *testing.T) {
	if isExact {
		replaysElsewhere(t, "TestSeeds", simulate)
		replaysElsewhere(t, "TestMixes", playMix)
		return
	}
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

// replaysElsewhere compares the story of each seed with the one that a new process tells of that seed alone.
func replaysElsewhere(t *testing.T, test string, play scenario) {
	same, n := 0, min(*seeds, 200)
	for seed := *first; seed < *first+uint64(n); seed++ {
		var s *story
		quietly(func() { s = play(t, seed) })
		runtime.GC()
		out, err := exec.Command(os.Args[0], "-test.run", "^"+test+"$", "-digests", "-brief", "-seed", fmt.Sprint(seed)).Output()
		if strings.Contains(string(out), fmt.Sprintf("digest %d %x\n", seed, s.hash())) {
			same++
		} else {
			t.Logf("%s: seed %d has another story in another process (%v)", test, seed, err)
		}
	}
	t.Logf("%s: %d of %d seeds have the same story in another process", test, same, n)
	if same < n*8/10 {
		t.Errorf("%s: too few seeds replay", test)
	}
}
