package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDefaultRunFillsTheChecklistsTable(t *testing.T) {
	plan := options{scenarios: regexp.MustCompile("."), skip: regexp.MustCompile("^$")}.plan()
	for _, row := range checklistFigures {
		i := slices.IndexFunc(plan, func(s scenario) bool { return s.name == row.scenario })
		require.NotEqual(t, -1, i, row.scenario)
		for _, c := range []contender{redislockPeer, guardPeer, replicasPeer, waitPeer} {
			require.True(t, plan[i].admits(c), "%s in %s", c.name, row.scenario)
		}
	}
}

func TestDefaultRunMeasuresTheGuardsTarget(t *testing.T) {
	plan := options{scenarios: regexp.MustCompile("."), skip: regexp.MustCompile("^$")}.plan()
	require.True(t, slices.ContainsFunc(plan, func(s scenario) bool { return s.name == nearService && s.admits(guardPeer) }))
}

func TestPerformancePageNamesTheRunOnce(t *testing.T) {
	r := someService(readmeService)
	require.Equal(t, 1, strings.Count(r.summary()+r.checklist(), r.course()))
}

func TestRoundTripToAReplicaIsNoSaturation(t *testing.T) {
	for peer, want := range map[string]string{guardPeer.name: saturated, replicasPeer.name: "", waitPeer.name: ""} {
		s := samples{{Scenario: readmeService, Peer: peer, Figures: figures{"ping-us": 2400, waitFigure("free", 50): 5500}}}
		require.Equal(t, want, s.state(readmeService, peer), peer)
	}
}

func TestFloorWithWaitGrantsNothingWithoutAReplica(t *testing.T) {
	site := startTestSite(t, single)
	p, err := waitPeer.open(site.addrs(), ttl, waitPeer.best(use{}))
	require.NoError(t, err)
	defer p.Close()
	_, err = p.Acquire(t.Context(), "key")
	require.ErrorIs(t, err, errUnconfirmed)
	require.Zero(t, site.servers[0].admin.Exists(t.Context(), "key").Val())
}
