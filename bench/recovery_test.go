package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A jammingServer needs a tenth of a core until it has stalled, and then as much as it can get.
type jammingServer struct {
	used, usedAtStall time.Duration
	seen, firstFrozen time.Time
	frozen, jammed    bool
}

func (s *jammingServer) cpuTime() (time.Duration, error) {
	switch passed := time.Since(s.seen); {
	case s.frozen && passed >= overload.stall:
		s.jammed, s.usedAtStall = true, s.used
	case s.frozen:
	case s.jammed:
		s.used += passed
	default:
		s.used += passed / 10
	}
	s.seen = time.Now()
	return s.used, nil
}

func (s *jammingServer) Freeze() error { return s.setFrozen(true) }
func (s *jammingServer) Thaw() error   { return s.setFrozen(false) }

func (s *jammingServer) setFrozen(frozen bool) error {
	_, err := s.cpuTime()
	if s.frozen = frozen; s.firstFrozen.IsZero() {
		s.firstFrozen = time.Now()
	}
	return err
}

func TestQuotaFollowsFromTheUsualLoadAndHoldsAfterTheStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		server := &jammingServer{seen: began}
		cores, err := recovery{load: 0.5, deadline: requestTimeout}.limitAndStall(t.Context(), server)
		require.NoError(t, err)
		require.InDelta(t, 0.2, cores, 1e-6)
		require.Equal(t, stallAt, server.firstFrozen.Sub(began), "a server within its quota is left alone")
		require.False(t, server.frozen)

		earning := quotaPeriod + recoveryEnd + requestTimeout - stallAt - overload.stall // the stall is not saved up
		require.InDelta(t, 0.2*earning.Seconds(), (server.used - server.usedAtStall).Seconds(), 0.002)
	})
}

func TestRecoveryIsJudgedByTheWorstLateWindow(t *testing.T) {
	var requests []request
	for second := range 40 {
		jammed := second >= 10 && second < 25 || second == 30
		requests = append(requests, request{at: time.Duration(second) * time.Second, acquired: !jammed})
	}
	each, worst := recovery{deadline: requestTimeout}.servedByWindow(requests)
	require.Equal(t, []float64{100, 100, 0, 0, 0, 100, 80, 100}, each)
	require.Equal(t, 80.0, worst)
}

func TestRequestThatWaitsLongDoesNotCountAsServed(t *testing.T) {
	var requests []request
	for at := time.Duration(0); at < recoveryEnd; at += recoveryWindow {
		for _, wait := range []time.Duration{time.Millisecond, 1500 * time.Millisecond, 2500 * time.Millisecond, 8 * time.Second} {
			requests = append(requests, request{at: at, acquired: true, wait: wait})
		}
	}
	for deadline, served := range map[time.Duration]float64{time.Second: 25, 2 * time.Second: 50, 3 * time.Second: 75, 10 * time.Second: 75} {
		_, worst := recovery{deadline: deadline}.servedByWindow(requests)
		require.Equal(t, served, worst, "with a deadline of %v", deadline)
	}
}

func TestRecoveriesAreCountedForEachLibrary(t *testing.T) {
	r := recovery{name: "server:0.8"}
	var text strings.Builder
	r.report(&text, samples{
		{Scenario: r.name, Peer: "redislock", Figures: figures{worstServed: 90}},
		{Scenario: r.name, Peer: "redsync", Failure: "hangs"},
		{Scenario: r.name, Peer: "redislock", Figures: figures{worstServed: 89.9}},
	})
	require.Equal(t, "server:0.8, redislock: recovered in 1 of 2 runs; % served in the worst 5s: 90, 89\n"+
		"server:0.8, redsync: recovered in 0 of 1 runs; % served in the worst 5s: failed\n", text.String())
}

func TestParseRecoveries(t *testing.T) {
	all, err := parseRecoveries("server:1,quorum:0.6,cluster:0.5", "")
	require.NoError(t, err)
	require.Equal(t, []recovery{
		{"server:1, deadline 3s", single, 1, 3 * time.Second},
		{"quorum:0.6, deadline 3s", quorum, 0.6, 3 * time.Second},
		{"cluster:0.5, deadline 3s", cluster, 0.5, 3 * time.Second},
	}, all)
	for _, list := range []string{"server", "0.5", "ring:0.5", "server:0", "server:80", "server:NaN", "server:0.5,"} {
		_, err := parseRecoveries(list, "")
		require.Error(t, err, list)
	}
}

func TestEachLoadIsMeasuredWithEachDeadline(t *testing.T) {
	all, err := parseRecoveries("server:0.7,quorum:0.5", "2.4s,10s")
	require.NoError(t, err)
	require.Equal(t, []recovery{
		{"server:0.7, deadline 2.4s", single, 0.7, 2400 * time.Millisecond},
		{"server:0.7, deadline 10s", single, 0.7, 10 * time.Second},
		{"quorum:0.5, deadline 2.4s", quorum, 0.5, 2400 * time.Millisecond},
		{"quorum:0.5, deadline 10s", quorum, 0.5, 10 * time.Second},
	}, all)
	for _, list := range []string{"2", "soon", "0s", "-1s", "61s", "1s,", "1s 2s"} {
		_, err := parseRecoveries("server:0.7", list)
		require.ErrorContains(t, err, "-deadline", list)
	}
}
