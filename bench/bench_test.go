package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) {
	if runtime.GOOS != "linux" {
		fmt.Println("skipped:", errNeedsLinux)
		return
	}
	if !isProxy() {
		os.Exit(m.Run())
	}
}

func startTestSite(t *testing.T, on topology) *site {
	t.Helper()
	s, err := startSite(on, 0, t.TempDir())
	require.NoError(t, err)
	t.Cleanup(s.close)
	return s
}

// Each peer works with its best settings, alone and contended; that only one holds
// a key at a time is checked by the drive itself.
func TestEachLibraryAcquiresLocks(t *testing.T) {
	b := &bench{site: startTestSite(t, single), span: 60 * time.Millisecond, rounds: 1, log: io.Discard}
	for _, s := range []scenario{
		throughput("alone", use{processes: 1, callers: 1, keys: 1}),
		throughput("uncontended", use{processes: 1, callers: 16, keys: 16}),
		throughput("contended", use{processes: 4, callers: 8, keys: 1}),
		throughput(oneKeyOfSixteen, use{processes: 2, callers: 2, keys: 1}), // with replicas
		throughput("keys", use{processes: 2, callers: 16, keys: 4}),
		order(),
	} {
		samples, err := b.run(s, contenders())
		require.NoError(t, err)
		for _, one := range samples {
			t.Run(one.Scenario+"/"+one.Peer, func(t *testing.T) {
				if known := knownFault(s, one); known != "" {
					t.Log(known)
					return
				}
				require.Empty(t, one.Failure)
				if s.name != "order" {
					require.Positive(t, one.Figures["pairs/s"])
				}
				if s.name != "order" && one.Peer != lingerPeer.name {
					require.GreaterOrEqual(t, one.Figures["commands/pair"], 2.0)
				}
			})
		}
	}
}

// Readers, permits and several keys, by all who can do that.
func TestLibrariesRunReaderPermitAndMultiKeyScenarios(t *testing.T) {
	b := &bench{site: startTestSite(t, single), span: 2 * time.Second, rounds: 1, log: io.Discard} // the last are slow on a busy machine
	for _, s := range []scenario{reading(), permitted(), gathering(true)} {
		samples, err := b.run(s, contenders())
		require.NoError(t, err)
		took := 0
		for _, one := range samples {
			if known := knownFault(s, one); known != "" {
				t.Log(known)
				continue
			}
			require.Empty(t, one.Failure, one.Peer)
			if one.Peer == redislockPeer.name {
				took++
				require.Positive(t, one.Figures["pairs/s"], s.name)
			}
			if s.name == reading().name {
				require.InDelta(t, one.Figures["pairs/s"], one.Figures["reads/s"]+one.Figures["writes/s"], 1)
			}
		}
		require.Equal(t, 1, took, s.name)
		require.Greater(t, len(samples), 1, "%s: nobody to compare with", s.name)
	}
}

// Every pair of different keys is wanted in both orders, equally often.
func TestMultipleKeysAreRequestedInEveryOrder(t *testing.T) {
	wanted := make(map[[2]int]int)
	for i := range 60 {
		wanted[pairOf(i)]++
	}
	require.Len(t, wanted, 30)
	for pair, n := range wanted {
		require.Equal(t, 2, n, pair)
		require.NotEqual(t, pair[0], pair[1])
	}
}

// In a random order 56 of 63 neighbours are of another process. Callers that begin at once line up process by process.
func TestShuffledCallersMostlyFollowAnotherProcess(t *testing.T) {
	b := &bench{site: startTestSite(t, single), span: time.Millisecond, rounds: 1, log: io.Discard}
	got, err := b.run(shuffled(), []contender{redislockPeer})
	require.NoError(t, err)
	require.Empty(t, got[0].Failure)
	require.Greater(t, got[0].Figures["crossings-%"], 60.0)
}

func TestLiningUpIsNoPartOfAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDrive([]peer{make(turnstile, 1)}, use{processes: 1, callers: 8, keys: 1, shuffled: true})
		d.hold = time.Microsecond
		_, waits, _, err := sum(first(d.run(t.Context(), 100*d.hold)))
		require.NoError(t, err)
		require.Equal(t, 7*d.hold, slices.Max(waits))
	})
}

// A turnstile is a fair lock in memory.
type turnstile chan struct{}

func (t turnstile) Acquire(context.Context, string) (func() error, error) {
	t <- struct{}{}
	return func() error { <-t; return nil }, nil
}
func (turnstile) Close() error { return nil }

// A peer that does not exclude is found out.
func TestDoubleHoldIsDetected(t *testing.T) {
	u := use{processes: 1, callers: 4, keys: 1}
	d := newDrive([]peer{unguarded{}}, u)
	d.hold = time.Millisecond // so that they meet on a busy machine too
	_, _, _, err := sum(first(d.run(context.Background(), 50*time.Millisecond)))
	require.ErrorContains(t, err, "too many hold key0")

	// Nor does it keep a writer from readers.
	d = newDrive([]peer{unguarded{}}, u)
	d.room, d.hold = 4, time.Millisecond
	d.claims[0].takes = d.room
	_, _, _, err = sum(first(d.run(context.Background(), 50*time.Millisecond)))
	require.ErrorContains(t, err, "too many hold key0")

	// As many as there is room for are no fault.
	d = newDrive([]peer{unguarded{}}, u)
	d.room, d.hold = 4, time.Millisecond
	_, _, _, err = sum(first(d.run(context.Background(), 50*time.Millisecond)))
	require.NoError(t, err)
}

// unguarded lets everybody in.
type unguarded struct{}

func (unguarded) Acquire(context.Context, string) (func() error, error) {
	return func() error { return nil }, nil
}
func (unguarded) Close() error { return nil }

// A peer that hangs costs its row, not the run.
func TestHangingLibraryIsReportedAndAbandoned(t *testing.T) {
	site := startTestSite(t, single)
	deaf := contender{name: "deaf", open: func([]string, time.Duration, settings) (peer, error) {
		return &stuck{freed: make(chan struct{})}, nil
	}, best: always(settings{})}
	s := throughput("uncontended", use{processes: 1, callers: 2, keys: 2})
	b := &bench{site: site, span: 50 * time.Millisecond, rounds: 3, log: io.Discard}
	samples, err := b.run(s, []contender{deaf, rawPeer})
	require.NoError(t, err)
	require.Contains(t, samples[0].Failure, "hang")
	require.Len(t, slices.DeleteFunc(samples, func(s sample) bool { return s.Failure != "" }), 3, "the other one's rounds")
}

func TestBrokenServerCostsOneScenario(t *testing.T) {
	b, dir := &bench{span: 50 * time.Millisecond, rounds: 1, log: io.Discard}, t.TempDir()
	defer b.leave()
	all := []contender{redislockPeer, bsmPeer}
	require.NoError(t, b.enter(single, 0, dir))
	b.site.servers[0].Kill()

	got, err := b.attempt(uncontended(1), all, dir)
	require.ErrorContains(t, err, "uncontended/1: ")
	for _, c := range all {
		require.Contains(t, samples(got).failure("uncontended/1", c.name), "the benchmark could not run")
	}
	got, err = b.attempt(uncontended(4), all, dir)
	require.NoError(t, err)
	require.Empty(t, got[0].Failure)
}

func TestResultsAreSavedAfterEachScenario(t *testing.T) {
	o := options{
		scenarios: regexp.MustCompile("^uncontended/[14]$"), skip: regexp.MustCompile("@"), peers: regexp.MustCompile("^redislock$"),
		rounds: 1, span: 10 * time.Millisecond,
	}
	var saved, left []int
	_, err := measure(o, func(r *results) error {
		saved, left = append(saved, len(r.Samples)), append(left, r.Left)
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, []int{1, 2}, saved)
	require.Equal(t, []int{1, 0}, left)
}

func TestDefaultRunHasFaultsAndEndsWithTheLargestFleets(t *testing.T) {
	var names []string
	for _, s := range (options{scenarios: regexp.MustCompile("."), skip: regexp.MustCompile("^$")}).plan() {
		names = append(names, s.name)
	}
	require.Subset(t, names, []string{"quorum/16-hung", "quorum/16-killed", "cluster/16-hung", "overload/shared", "crowd", "transfers/250"})
	require.Equal(t, []string{"managers/1000", "cluster/300-managers"}, names[len(names)-2:])
}

// A caller that was left behind in the warm-up says nothing about the measurement that follows.
func TestWarmUpTimeoutDoesNotAffectTheMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDrive([]peer{unguarded{}}, use{processes: 1, callers: 1, keys: 1})
		d.hold = 2 * d.patience
		require.Equal(t, 1, hung(first(d.run(t.Context(), time.Second))))

		d.hold = 300 * time.Millisecond
		tallies, _ := d.run(t.Context(), time.Second)
		require.Zero(t, hung(tallies))
		require.Equal(t, 4, tallies[0].acquired)
	})
}

// stuck waits until its context ends, or it is closed.
type stuck struct{ freed chan struct{} }

func (s *stuck) Acquire(ctx context.Context, _ string) (func() error, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.freed:
		return nil, context.Canceled
	}
}

func (s *stuck) Close() error { close(s.freed); return nil }

func TestWaitingScenariosRun(t *testing.T) {
	b := &bench{site: startTestSite(t, single), span: 50 * time.Millisecond, rounds: 1, log: io.Discard}
	us := []contender{redislockPeer}
	few := parking{n: 50, settle: 200 * time.Millisecond, watch: 200 * time.Millisecond, drain: 5 * time.Second}
	s := parked(50, true)
	s.measure = few.measure
	got, err := b.run(s, us)
	require.NoError(t, err)
	require.Empty(t, got[0].Failure)
	require.Equal(t, 100.0, got[0].Figures["drained-%"])

	s = takeOver(100)
	got, err = b.run(s, us)
	require.NoError(t, err)
	require.Empty(t, got[0].Failure)
	require.Zero(t, got[0].Figures["never-%"])

	s = renewal(100, true)
	var grown [][]byte // stands for what locks take once they have been held for a while
	s.measure = keeping{n: 100, watch: func() { grown = append(grown, make([]byte, 100<<20)) }}.measure
	got, err = b.run(s, []contender{redislockPeer, rueidislockPeer})
	require.NoError(t, err)
	require.Len(t, got, 2)
	for _, one := range got {
		require.Empty(t, one.Failure, one.Peer)
		require.Zero(t, one.Figures["lost"], one.Peer)
		require.Greater(t, one.Figures["heap-B/lock"], 0.5e6, one.Peer)
	}
}
