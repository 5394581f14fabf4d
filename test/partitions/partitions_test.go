package partitions

import (
	"flag"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/checklist"
)

var (
	staging = flag.Bool("stage", false, "stage the faults on real servers, which takes minutes")
	seed    = flag.Uint64("seed", 0, "the seed of the faults; 0 for a new one")
	faults  = flag.Int("faults", 5, "how many random faults follow the first failover")
)

const (
	// ttl is half of the checklist's, because the guard pauses that long after each failover. That hides no second
	// holder: the old master's last lease and the new master's pause each last one TTL, so which ends first depends only
	// on which begins first. The servers' timeouts decide that, and they are not scaled. A lease also still outlasts
	// a failover, as the run without the checklist shows.
	ttl = 15 * time.Second

	// grantsPerFault is the least that a run must average to count. A usual one has about ten times as many.
	grantsPerFault = 20
)

func TestPartitions(t *testing.T) {
	if !*staging {
		t.Skip("needs -stage")
	}
	needRedis7(t)
	if *seed == 0 {
		*seed = rand.Uint64N(1e9) + 1
		t.Logf("to repeat the faults: make partitions SEED=%d", *seed)
	}
	redis.SetLogger(&logging.VoidLogger{})
	list, err := checklist.Read("../../docs/redis.md")
	require.NoError(t, err)

	for name, start := range map[string]topology{"Sentinel": startSentinel, "cluster": startCluster} {
		runIsolated(t, name+" without the checklist", func(t *testing.T) { without(t, start(t, onlyTimeouts(list))) })
		runIsolated(t, name+" with the checklist", func(t *testing.T) { with(t, start(t, list)) })
	}
}

// skipOrFail ends a test that cannot run here. In CI, where nobody would notice a skip, it fails the test.
func skipOrFail(t *testing.T, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// onlyTimeouts keeps of the checklist only when a master counts as failed, so that the same fault causes a failover.
func onlyTimeouts(list checklist.Checklist) checklist.Checklist {
	const timeout = "cluster-node-timeout"
	return checklist.Checklist{Cluster: checklist.Settings{timeout: list.Cluster[timeout]}, SentinelConf: list.SentinelConf}
}

// without shows that the run can find a second holder, and ends at the first fault that gives one.
func without(t *testing.T, s *site) {
	r := newRun(t, s)
	r.failOverUntil(t, "found two holders", func(during tally) bool { return during.secondHolders > 0 })
}

// with stages none of the checklist's exceptions. Those need a freeze, an operator, or a fault before the servers have
// recovered from the last.
func with(t *testing.T, s *site) {
	r := newRun(t, s, redislock.WithRestartGuard(ttl), redislock.WithReplicas(1, 500*time.Millisecond))
	r.failOverUntil(t, "got a lock from the new master", func(during tally) bool { return during.takeovers > 0 })
	for i := range *faults {
		if i%3 == 1 {
			r.stage(t, randomCrash(r.rand, s))
		} else {
			r.stage(t, randomPartition(r.rand, s))
		}
	}
	total := r.programs.tally()
	require.Zero(t, total.secondHolders, "a lock had two holders")
	require.GreaterOrEqual(t, total.grants, r.staged*grantsPerFault, "too few grants to show anything")
}

// A run is a site with its programs, and the faults that hit them.
type run struct {
	site     *site
	programs *programs
	rand     *rand.Rand
	staged   int
}

func newRun(t *testing.T, s *site, opts ...redislock.Option) *run {
	r := &run{site: s, programs: startPrograms(t, s, opts), rand: rand.New(rand.NewPCG(*seed, 0))}
	t.Cleanup(func() { t.Logf("seed %d, faults: %d, %v", *seed, r.staged, r.programs.tally()) })
	r.programs.awaitWork(t)
	return r
}

// failOverUntil cuts off a master until that has an effect. Once is nearly always enough, but an election can end in a tie.
func (r *run) failOverUntil(t *testing.T, effect string, seen func(during tally) bool) {
	f := masterCutOff(r.rand, r.site)
	for range 4 {
		if seen(r.stage(t, f)) {
			return
		}
	}
	t.Fatalf("no partition %s", effect)
}

// stage lets a fault happen, and waits until servers and programs have recovered. It returns what the programs saw
// while the fault lasted.
func (r *run) stage(t *testing.T, f fault) (during tally) {
	r.staged++
	t.Logf("fault %d: %s", r.staged, f.name)
	before := r.programs.tally()
	end := f.begin(t)
	time.Sleep(f.lasts)
	during = r.programs.tally().since(before)
	end()
	r.site.awaitRecovery(t)
	r.programs.awaitWork(t)
	t.Logf("fault %d is over; while it lasted: %v", r.staged, during)
	return during
}

// await fails the test unless check comes to return nil.
func await(t *testing.T, check func() error) {
	t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain: %v", err)
		}
		time.Sleep(250 * time.Millisecond)
	}
}
