package main

import (
	"context"
	"io"
	"net"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Whoever takes part does so through the proxies, on a cluster too, whose clients go where the
// servers send them.
func TestLatencyIsAddedToEachTopology(t *testing.T) {
	const roundTrip = 5 * time.Millisecond
	for _, on := range []topology{single, quorum, cluster} {
		site, err := startSite(on, roundTrip, t.TempDir())
		require.NoError(t, err)
		t.Cleanup(site.close)
		b := &bench{site: site, span: 100 * time.Millisecond, rounds: 1, log: io.Discard}
		s := throughput("uncontended", use{processes: 1, callers: 8, keys: 8}).over(roundTrip)
		s.on = on
		var all []contender
		for _, c := range everywhere() {
			if c.role != variant {
				best := c.best
				c.best = func(u use) settings { s := best(u); s.timeout = 0; return s } // of a noisy machine's
				all = append(all, c)
			}
		}
		samples, err := b.run(s, all)
		require.NoError(t, err)
		require.GreaterOrEqual(t, len(samples), 3)
		for _, one := range samples {
			require.Empty(t, one.Failure, one.Peer)
			require.Equal(t, "uncontended@5ms", one.Scenario)
			least := (1-jitter)*micros(roundTrip) - 200
			require.GreaterOrEqual(t, one.Figures["ping-us"], least, one.Peer)
			require.GreaterOrEqual(t, one.Figures["acquire-p50-us"], least, one.Peer)
		}
	}
}

// Where a server has been killed, connections to it are refused at the near end of the way.
func TestProxyDoesNotAnswerForAKilledServer(t *testing.T) {
	s, err := startSite(quorum, time.Millisecond, t.TempDir())
	require.NoError(t, err)
	t.Cleanup(s.close)
	addr := s.addrs()[1]
	require.NoError(t, s.strike(killed, 1))
	_, err = net.Dial("tcp", addr)
	require.ErrorContains(t, err, "refused")
	require.NoError(t, s.heal())
	require.Equal(t, addr, s.addrs()[1])
	conn, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	require.NoError(t, s.servers[1].admin.Ping(context.Background()).Err())
}

func TestScenarioSelectionForEachRTT(t *testing.T) {
	all := scenarios(false)
	names := func(some []scenario) (names []string) {
		for _, s := range some {
			names = append(names, s.name)
		}
		return names
	}
	usual := onTheWay(all, nil, false)
	require.Equal(t, names(all), names(usual[:len(all)]), "everything on loopback")
	more := usual[len(all):]
	require.Equal(t, []string{"service/1000@1ms", "uncontended/1@1ms"}, names(more[:2]))
	wanted := len(serviceRates()) - 1 // one name stands for all of them
	for _, way := range usualWays {
		wanted += len(way.scenarios)
	}
	require.Len(t, more, wanted, "each name is that of a scenario")
	require.True(t, more[1].takes(redislockPeer) && more[1].takes(rawPeer))
	require.False(t, more[1].takes(tokenPeer), "which has told what it has to tell on loopback")

	for _, s := range more {
		want := 3
		if kindOf(s.name) == ofService {
			want = defaultRounds
		}
		if s.name == "service/1000@2.3ms" {
			want = 9
		}
		require.Equal(t, want, s.roundsOf(defaultRounds), s.name)
		require.Equal(t, 1, s.roundsOf(1), s.name)
		require.Equal(t, 9, s.roundsOf(9), s.name)
	}

	ways, err := parseRoundTrips("0,1ms")
	require.NoError(t, err)
	some := onTheWay(all, ways, false)
	require.Len(t, some, 2*len(all))
	require.Equal(t, all[0].name, some[0].name)
	require.Equal(t, all[0].name+"@1ms", some[len(all)].name)
	require.Equal(t, frozen, faultOf("quorum/1-hung@1ms"))
	for _, list := range []string{"1", "-1ms", "soon"} {
		_, err = parseRoundTrips(list)
		require.Error(t, err, list)
	}
}

func TestWhatTheReadmeCitesHasFiveRoundsOfASecond(t *testing.T) {
	o := options{scenarios: regexp.MustCompile("."), skip: regexp.MustCompile("@2.3ms")}
	rounds := make(map[string]int)
	for _, s := range o.plan() {
		require.NotEqual(t, far, s.roundTrip, "which is skipped")
		rounds[s.name] = s.roundsOf(defaultRounds)
	}
	for _, name := range cited {
		require.GreaterOrEqual(t, rounds[name], 5, name)
	}
	require.GreaterOrEqual(t, defaultSpan, time.Second)
}

// someWays are results of a scenario on loopback and over two networks.
func someWays() *results {
	r := newResults()
	for round := range 2 {
		for i, name := range []string{"uncontended/16", "uncontended/16@0.2ms", "uncontended/16@1ms", "contended/8x8", "contended/8x8@1ms"} {
			for j, c := range []contender{redislockPeer, rueidislockPeer, rawPeer, tokenPeer} {
				if _, way := wayOf(name); way != "" && c.name == tokenPeer.name {
					continue
				}
				r.Samples = append(r.Samples, sample{Scenario: name, Peer: c.name, Round: round, Figures: figures{
					"pairs/s": float64(1000 * (j + 1) / (i + 1)), "ping-us": float64(100 + 600*i), "pair-p50-us": float64(250 + 1500*i),
				}})
			}
		}
	}
	return r
}

func TestNetworkResultsArePlottedAndKept(t *testing.T) {
	require.Contains(t, someWays().page(), "](../docs/performance/network-uncontended.svg)")
	require.NotContains(t, someResults().page(), "network-uncontended.svg")

	var files []string
	for _, c := range someWays().Samples.charts() {
		if len(c.bars) > 0 {
			files = append(files, c.file)
			require.Len(t, c.bars, 3, "who was measured everywhere")
		}
	}
	require.Equal(t, []string{"network-uncontended.svg", "network-contended.svg"}, files)

	// The flag -merge keeps the one while the other is measured again.
	again := someWays()
	again.Samples = slices.DeleteFunc(again.Samples, func(s sample) bool { return s.Scenario != "uncontended/16@1ms" })
	require.Len(t, again.merge(someWays()).Samples, len(someWays().Samples))
	require.Contains(t, someWays().benchmarks(), "BenchmarkUncontended/shape=16/round-trip=1ms/lib=redislock 1 ")
}
