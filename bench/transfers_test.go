package main

import (
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTransfersWantEveryPairOfAccountsInBothOrders(t *testing.T) {
	l := load{rate: 1000, hotRate: 1000, hotKeys: accounts, inPairs: true}
	wanted := make(map[[2]string]bool)
	for _, r := range l.plan(1, 1, 10*time.Second) {
		require.Len(t, r.keys, 2)
		require.NotEqual(t, r.keys[0], r.keys[1])
		wanted[[2]string(r.keys)] = true
	}
	require.Len(t, wanted, accounts*(accounts-1))
}

func TestDoubleHoldOfEitherAccountIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for i, key := range []string{"from", "to"} {
			r := request{keys: []string{"from", "to"}, guards: []*atomic.Int32{{}, {}}}
			time.AfterFunc(time.Millisecond, func() { r.guards[i].Add(1) })
			load{hold: time.Second}.serve(t.Context(), unguarded{}, &r, now())
			require.ErrorContains(t, r.err, "too many hold "+key)
		}
	})
}

func TestMaxWaitEndsTheWaitButNotTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := load{hold: 2 * time.Second, maxWait: time.Second}
		served, starved := request{keys: []string{"a", "b"}}, request{keys: []string{"a", "b"}}
		l.serve(t.Context(), unguarded{}, &served, now())
		require.True(t, served.finished)
		l.serve(t.Context(), &stuck{}, &starved, now())
		require.NoError(t, starved.err)
		require.True(t, starved.timedOut)
		require.Equal(t, l.maxWait, starved.wait)
	})
}

// While the second account is taken, LockAll would keep the first until the transfer is given up.
func TestOthersThanLockAllLeaveTheFirstAccountFree(t *testing.T) {
	site := startTestSite(t, single)
	for _, c := range []contender{sheddingPeer, yieldingPeer, bsmPeer} {
		p, err := c.open(site.addrs(), ttl, c.best(use{}))
		require.NoError(t, err)
		defer p.Close()
		release, err := p.Acquire(t.Context(), "second")
		require.NoError(t, err)
		transfer, done := request{keys: []string{"first", "second"}}, make(chan struct{})
		go func() {
			defer close(done)
			load{deadline: 20 * time.Second}.serve(t.Context(), p, &transfer, now())
		}()
		time.Sleep(3 * shortWait)
		require.NoError(t, takeEach(t.Context(), p, "first"), c.name)
		require.NoError(t, release())
		<-done
		require.NoError(t, transfer.err, c.name)
		require.Less(t, transfer.wait, 20*time.Second, c.name)
		require.Equal(t, c.name != sheddingPeer.name, transfer.finished, "%s: only a short wait gives up", c.name)
	}
}

func TestSummaryShowsTheTransfersThatArrived(t *testing.T) {
	f := figures{"arrived/s": 236, "finished/s": 202, waitFigure("hot", 99): 9000}
	r := &results{Samples: samples{{Scenario: transfersName(250), Peer: redislockPeer.name, Figures: f}}}
	require.Contains(t, r.summary(), "| 236 | 202 (9) | – (–) | – (–) | – (–) |\n")
}

// At the high rate, some transfers are given up. That does not fail the round.
func TestEachContenderRunsTheTransfers(t *testing.T) {
	b := &bench{site: startTestSite(t, single), rounds: 1, log: io.Discard}
	samples, err := b.run(transfers(250, true), contenders())
	require.NoError(t, err)
	for _, one := range samples {
		require.Empty(t, one.Failure, one.Peer)
		require.Positive(t, one.Figures[waitFigure("hot", 99)], one.Peer)
		require.LessOrEqual(t, one.Figures["finished/s"], one.Figures["arrived/s"], one.Peer)
	}
	require.Regexp(t, `\| [\d.]+ \|( [\d.]+ \([\d.,]+\) \|){4}\n`, (&results{Samples: samples}).summary())
}
