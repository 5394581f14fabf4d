package main

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestIdealLockTakesOneRoundTripForEachHandover(t *testing.T) {
	hot := func(key string, at time.Duration) request {
		return request{at: at, keys: []string{key}, guards: []*atomic.Int32{nil}}
	}
	requests := []request{
		hot("a", 0),   // holds from 3 to 5
		hot("a", 1),   // from 8 to 10
		hot("b", 2),   // has a key of its own
		hot("a", 9),   // from 13
		hot("a", 100), // finds the key free
		{at: 101, keys: []string{"free"}},
	}
	require.Equal(t, []time.Duration{3, 3, 3, 4, 7}, load{hold: 2}.idealWaits(requests, 3))
}

func TestReadmeNamesTheIdealLock(t *testing.T) {
	r := someService(readmeService)
	r.Span = "1s"
	ideal := r.idealHotKey()
	require.Greater(t, ideal.median, 2000.0, "some callers wait for more than their own round trip")
	require.Regexp(t, `would give the hot key\n\d+\.\d+ ms\.`, r.readme())
}
