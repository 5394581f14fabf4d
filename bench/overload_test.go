package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCapacityServesInOrderAndRewardsPipelines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c capacity
		wait := func(commands int) time.Duration {
			return time.Until(c.admit([]byte(strings.Repeat("*1\r\n$4\r\nPING\r\n", commands))))
		}
		require.Zero(t, wait(1), "without a limit")

		c.limit(1)
		const unit = time.Second / lockCost
		require.Equal(t, 7*unit, wait(3))
		require.Equal(t, lockCost*unit, wait(1), "the second packet of a lock")

		time.Sleep(time.Minute) // idle time is not saved up
		c.stall(2 * time.Second)
		require.Equal(t, 2*time.Second+14*unit, wait(10))
	})
}

func TestOnlyLocksAcquiredInTimeCountAsServed(t *testing.T) {
	require.Equal(t, 0.25, servedFrom(time.Second, requestTimeout, []request{
		{at: 0, acquired: true},
		{at: time.Second, acquired: true},
		{at: time.Second, acquired: true, wait: requestTimeout},
		{at: time.Second, timedOut: true, wait: requestTimeout},
		{at: time.Second, err: errors.New("refused")},
	}))
}

func TestRenewedLockIsLostWhenItsLeaseEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		call := func(context.Context) error {
			if down.Load() {
				return io.EOF
			}
			return nil
		}
		held, release := keepRenewed(9*time.Second, call, call)
		time.Sleep(31 * time.Second)
		down.Store(true)
		time.Sleep(7 * time.Second)
		require.True(t, held())
		time.Sleep(2 * time.Second)
		require.False(t, held())
		require.ErrorIs(t, release(), io.EOF)
	})
}

func TestEachLibraryRunsTheOverloadScenario(t *testing.T) {
	b := &bench{site: startTestSite(t, single), rounds: 1, log: io.Discard}
	brief := overloading{name: overload.name, demands: overload.demands, managers: 2, capacity: 90, ttl: ttl, watch: 300 * time.Millisecond}
	for keys, o := range map[string]overloading{"free keys": brief, "20 shared keys": brief.onSharedKeys()} {
		samples, err := b.run(o.scenario(false), contenders())
		require.NoError(t, err)
		require.Len(t, samples, 4)
		for _, one := range samples {
			require.Empty(t, one.Failure, one.Peer)
			require.Positive(t, one.Figures["x0.5-served-%"], one.Peer)
		}
		require.Regexp(t, keys+`, 0.5 × capacity \|( [\d.]+ / 0 \|){4}\n`, (&results{Samples: samples}).summary())
	}
}

func TestOverloadHasTargets(t *testing.T) {
	all := samples{{Scenario: overload.name, Peer: redislockPeer.name, Figures: figures{
		"x0.9-served-%": 94, "x0.9-lost": 0, "x1.5-served-%": 70, "x1.5-lost": 1,
	}}}.targets()
	for target, reached := range map[string]bool{
		"0.9 times the capacity: served": false, "0.9 times the capacity: renewed": true,
		"1.5 times the capacity: served": true, "1.5 times the capacity: renewed": false,
	} {
		v := find(t, all, "overload, "+target)
		require.True(t, v.measured, target)
		require.Equal(t, reached, v.reached, target)
	}
}
