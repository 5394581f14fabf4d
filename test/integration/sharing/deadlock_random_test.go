package sharing

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

var (
	graphs         = flag.Int("graphs", 20, "how many random graphs of who waits for whom are tried in fake time")
	graphsOfOthers = flag.Int("processes", 5, "how many are tried with processes")
	firstGraph     = flag.Uint64("graph", rand.Uint64N(1<<40), "the first of them, as a failure has named it")
)

// A graph is who has held and waited for what, and when, as the sessions know it themselves, and of which circles they
// were told. Processes of one machine have the same clock.
type graph struct {
	mu     sync.Mutex
	Holds  map[string][]*stretch // by key: of the sessions
	Waits  map[string][]*stretch // likewise
	Found  []finding
	Faults []string // what must not happen
}

// A stretch is a time during which a session held a key, or waited for it.
type stretch struct {
	Session    int
	Began, End time.Time // End is zero as long as it lasts
}

// A finding is a circle that a session was told of.
type finding struct {
	Session int
	Circle  []string // the key that each waits for
}

func newGraph() *graph {
	return &graph{Holds: make(map[string][]*stretch), Waits: make(map[string][]*stretch)}
}

// The moment at which it ends is another's already, who has the key from then on. In fake time much happens at one
// moment: a circle may be found as its last wait begins, which ends with that.
func (s *stretch) covers(at time.Time) bool {
	return at.Equal(s.Began) || at.After(s.Began) && (s.End.IsZero() || at.Before(s.End))
}

// note takes in that a session has begun to hold a key, or to wait for it, and returns what says
// that it has ended.
func (g *graph) note(what map[string][]*stretch, key string, session int) (end func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := &stretch{Session: session, Began: time.Now()}
	what[key] = append(what[key], s)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		s.End = time.Now()
	}
}

func (g *graph) fault(format string, args ...any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.Faults = append(g.Faults, fmt.Sprintf(format, args...))
}

// add takes in what a process has noted.
func (g *graph) add(other *graph) {
	for key, all := range other.Holds {
		g.Holds[key] = append(g.Holds[key], all...)
	}
	for key, all := range other.Waits {
		g.Waits[key] = append(g.Waits[key], all...)
	}
	g.Found = append(g.Found, other.Found...)
	g.Faults = append(g.Faults, other.Faults...)
}

// check demands that each deadlock which a session was told of was there, all of it at one moment. It returns who was
// in each.
func (g *graph) check(t *testing.T) (circles [][]int) {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	require.Empty(t, g.Faults)
	for _, found := range g.Found {
		sessions := g.find(found)
		require.NotEmpty(t, sessions, "session %d was told of a circle that never was: %v", found.Session, found.Circle)
		circles = append(circles, sessions)
	}
	return circles
}

// find returns who was in a circle, or nil if it never was: a circle begins with the last of its waits and holds.
func (g *graph) find(found finding) []int {
	for _, key := range found.Circle {
		for _, s := range append(slices.Clone(g.Holds[key]), g.Waits[key]...) {
			if sessions := g.stood(s.Began, found); sessions != nil {
				return sessions
			}
		}
	}
	return nil
}

func (g *graph) stood(at time.Time, found finding) (sessions []int) {
	next := found.Session
	for _, key := range found.Circle {
		sessions = append(sessions, next)
		if !slices.ContainsFunc(g.Waits[key], func(s *stretch) bool { return s.Session == next && s.covers(at) }) {
			return nil
		}
		holder := slices.IndexFunc(g.Holds[key], func(s *stretch) bool { return s.covers(at) })
		if holder < 0 {
			return nil
		}
		next = g.Holds[key][holder].Session
	}
	if next != found.Session {
		return nil
	}
	return sessions
}

// G18: sessions of several processes acquire keys in any order, keep them, and leave off waiting now and
// then. Leases are renewed for ever, so a circle that is not found stands for ever; and each that is told
// of is there.
func TestDeadlocksInRandomGraphs(t *testing.T) {
	harness.SkipIfShort(t)
	deadlocks, n := 0, harness.Rounds(*graphs)
	for seed := *firstGraph; seed < *firstGraph+uint64(n); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				r := rand.New(rand.NewPCG(seed, 0))
				way := int64(r.IntN(2)) * r.Int64N(int64(300*time.Millisecond)) // so that much happens while somebody looks
				b.Delay.Store(way)
				managers := []*redislock.LockManager{b.Manager}
				for range r.IntN(9) {
					other := b.AnotherAt(t, time.Duration(way))
					defer other.Delay.Store(0) // a client holds a mutex while it greets a server, as in the end
					managers = append(managers, other.Manager)
				}
				defer b.Delay.Store(0)
				keys, n := 2+r.IntN(6), 2+r.IntN(8)
				g := newGraph()
				var sessions sync.WaitGroup
				for id := range n {
					m := managers[r.IntN(len(managers))]
					sessions.Go(func() { g.work(m, seed, id, keys, ringOf(seed, n), time.Millisecond) })
				}
				done := make(chan struct{})
				go func() { sessions.Wait(); close(done) }()
				select {
				case <-done:
				case <-time.After(time.Hour):
					t.Fatal("a circle was not found")
				}
				deadlocks += len(g.check(t))
			})
		})
	}
	t.Logf("%d deadlocks in %d graphs", deadlocks, n)
	require.NotZero(t, deadlocks)
}

// The same with 2 to 10 processes that are none of each other's, and a real Redis.
func TestDeadlocksThroughProcesses(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	through := make(map[int]int) // by how many processes a circle leads
	// A graph takes about a second, and a test with a server has only minutes.
	const perServer = 50
	for from, end := *firstGraph, *firstGraph+uint64(*graphsOfOthers); from < end; from += perServer {
		t.Run("server", func(t *testing.T) { graphsThroughProcesses(t, from, min(from+perServer, end), through) })
	}
	t.Logf("the deadlocks in %d graphs, by how many processes they led through: %v", *graphsOfOthers, through)
	require.NotEmpty(t, through)
}

// graphsThroughProcesses tries the graphs of a range of seeds, and counts their deadlocks in through.
func graphsThroughProcesses(t *testing.T, from, to uint64, through map[int]int) {
	server := redistest.Start(t)
	var children []*harness.Child
	for range 10 {
		children = append(children, harness.NewChild(t, server))
	}
	for seed := from; seed < to; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			some := children[:2+r.IntN(9)]
			keys, sessions := 2+r.IntN(9), len(some)+r.IntN(4)
			for id := range sessions {
				some[id%len(some)].Tell("work %d %d %d %d", seed, id, keys, ringOf(seed, sessions))
			}
			g := newGraph()
			for id := range sessions {
				line := some[id%len(some)].Hear(fmt.Sprint("worked ", seed)) // a circle that is not found lasts for ever
				noted := newGraph()
				require.NoError(t, json.Unmarshal([]byte(strings.SplitN(line, " ", 3)[2]), noted))
				g.add(noted)
			}
			for _, circle := range g.check(t) {
				processes := make(map[int]bool)
				for _, id := range circle {
					processes[id%len(some)] = true
				}
				through[len(processes)]++
			}
		})
	}
}

// ringOf has the sessions of every fourth graph stand in a ring, for circles that lead through many: it returns how many
// those are.
func ringOf(seed uint64, sessions int) int {
	if seed%4 == 0 {
		return sessions
	}
	return 0
}

// work is what a session does: it acquires some keys one after another, and releases them, three times; in a ring its
// own and the next one's. Times are so many units.
func (g *graph) work(m *redislock.LockManager, seed uint64, id, keys, ring int, unit time.Duration) {
	r := rand.New(rand.NewPCG(seed, uint64(id)+1))
	upTo := func(units int) time.Duration { return time.Duration(r.IntN(units)) * unit }
	for range 3 {
		s := m.Session(ctx)
		var held []func() // which release them
		wanted := r.Perm(keys)[:1+r.IntN(min(keys, 4))]
		if ring > 0 {
			wanted = []int{id, (id + 1) % ring}
		}
		for i, n := range wanted {
			if i > 0 || ring == 0 {
				time.Sleep(upTo(300))
			}
			key := fmt.Sprint("key", n)
			within, cancel := context.WithCancel(s)
			if r.IntN(4) == 0 {
				time.AfterFunc(upTo(3000), cancel)
			}
			waited := g.note(g.Waits, key, id)
			l, err := m.Acquire(within, key, time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock))
			cancel()
			waited()
			if found, ok := errors.AsType[*redislock.DeadlockError](err); ok {
				f := finding{Session: id}
				for _, edge := range found.Cycle {
					f.Circle = append(f.Circle, edge.Key)
				}
				g.mu.Lock()
				g.Found = append(g.Found, f)
				g.mu.Unlock()
			} else if err != nil && !errors.Is(err, context.Canceled) {
				g.fault("session %d: %v", id, err)
			}
			if err != nil {
				break
			}
			released := g.note(g.Holds, key, id)
			held = append(held, func() {
				released()
				if err := l.Unlock(); err != nil {
					g.fault("session %d: %v", id, err)
				}
			})
		}
		time.Sleep(upTo(1000))
		for _, release := range held {
			release()
		}
	}
}

// workAsChild plays one session of a graph in a child process, in a tenth of the time, and prints what it saw.
func workAsChild(m *redislock.LockManager, args []string) {
	var seed uint64
	var id, keys, ring int
	fmt.Sscan(strings.Join(args, " "), &seed, &id, &keys, &ring)
	go func() {
		g := newGraph()
		g.work(m, seed, id, keys, ring, harness.ChildDeadlockTimeout/1000)
		text, _ := json.Marshal(g)
		fmt.Printf("worked %s %s\n", args[0], text)
	}()
}
