package main

import (
	"context"
	"io"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestArrivalsAreAPoissonProcess(t *testing.T) {
	l := load{rate: 1000, hotRate: 320, hotKeys: 4}
	requests := l.plan(1, 4, 100*time.Second)
	require.InEpsilon(t, 100_000, len(requests), 0.02)
	byKey, byProcess, longGaps := make(map[string]int), make(map[int]int), 0
	for i, r := range requests {
		byKey[r.keys[0]]++
		byProcess[r.process]++
		if i > 0 && r.at-requests[i-1].at > time.Millisecond {
			longGaps++
		}
	}
	require.InEpsilon(t, 100_000/math.E, longGaps, 0.02, "gaps above their mean")
	require.InEpsilon(t, 8000, byKey["hot3"], 0.05)
	require.InEpsilon(t, 68_000, len(byKey), 0.02, "the others have a key each")
	require.InEpsilon(t, 25_000, byProcess[3], 0.05)
	require.Equal(t, requests[:100], l.plan(1, 4, time.Second)[:100], "all libraries get the same arrivals")
}

// Later requests arrive although no earlier one is served.
func TestArrivalsDoNotWaitForEachOther(t *testing.T) {
	l := load{rate: 1000}
	requests := l.plan(1, 1, 50*time.Millisecond)
	p := &barrier{arrived: make(chan struct{}, len(requests)), full: make(chan struct{})}
	go func() {
		for range requests {
			<-p.arrived
		}
		close(p.full)
	}()
	require.NoError(t, l.play(t.Context(), []peer{p}, requests))
	_, free, timedOut := waits(requests)
	require.Zero(t, timedOut)
	require.Len(t, free, len(requests))
}

// A barrier lets nobody in until all have come.
type barrier struct {
	unguarded
	arrived, full chan struct{}
}

func (b *barrier) Acquire(ctx context.Context, key string) (func() error, error) {
	b.arrived <- struct{}{}
	select {
	case <-b.full:
		return b.unguarded.Acquire(ctx, key)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestDoubleHoldOfAHotKeyIsDetected(t *testing.T) {
	l := load{rate: 1000, hotRate: 1000, hotKeys: 1, hold: 200 * time.Millisecond}
	require.ErrorContains(t, l.play(t.Context(), []peer{unguarded{}}, l.plan(1, 1, 50*time.Millisecond)), "too many hold hot0")
}

// A request that is never served counts with the time that it was given, so that starving it gains nothing.
func TestRequestsThatTimeOutCount(t *testing.T) {
	l := load{rate: 1000, hotRate: 1000, hotKeys: 1}
	requests := l.plan(1, 1, 10*time.Millisecond)
	require.NoError(t, l.play(t.Context(), []peer{&stuck{}}, requests))
	hot, _, timedOut := waits(requests)
	require.Equal(t, len(requests), timedOut)
	require.GreaterOrEqual(t, hot[0], requestTimeout)
}

func TestEachLibraryRunsTheServiceScenario(t *testing.T) {
	b := &bench{site: startTestSite(t, single), span: 40 * time.Millisecond, rounds: 1, log: io.Discard}
	samples, err := b.run(service(1000), contenders())
	require.NoError(t, err)
	require.Len(t, samples, 5)
	for _, one := range samples {
		require.Empty(t, one.Failure, one.Peer)
		require.Positive(t, one.Figures[waitFigure("hot", 99)], one.Peer)
		require.Positive(t, one.Figures[waitFigure("free", 50)], one.Peer)
		require.GreaterOrEqual(t, one.Figures["commands/pair"], 2.0, one.Peer)
	}
}

// After a stall, a manager has up to about 15 connections to each master.
func TestFleetsFitTheLimitOfDescriptorsAfterAStall(t *testing.T) {
	const limit, toEachMaster = 20_000, 15
	for on, masters := range map[topology]int{single: 1, cluster: nodes} {
		require.LessOrEqual(t, slices.Max(fleets[on])*masters*toEachMaster, limit*3/4, on)
	}
}

// Each manager has a connection for requests and one for grants on every master, and one for notices.
func TestScaleCountsEveryKindOfConnection(t *testing.T) {
	for on, least := range map[topology]float64{single: 3, cluster: 2*nodes + 1} {
		b := &bench{site: startTestSite(t, on), span: 100 * time.Millisecond, rounds: 1, log: io.Discard}
		samples, err := b.run(scale(on, 4), everywhere())
		require.NoError(t, err)
		require.Len(t, samples, 1)
		require.Empty(t, samples[0].Failure)
		require.GreaterOrEqual(t, samples[0].Figures["connections/manager"], least)
	}
}
