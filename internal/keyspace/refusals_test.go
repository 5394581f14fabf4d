package keyspace

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// Repeated refusals are retried ever more rarely. A refusal after a long quiet time is retried soon.
func TestRefusalsAreRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu base.Monitor
		var r refusals
		var asked []time.Duration // the delay before each retry
		var last time.Time
		recordRefusal := true
		ask := func() {
			now := time.Now()
			asked, last = append(asked, now.Sub(last)), now
			if recordRefusal {
				r.add(now)
				r.add(now) // another key's refusal shares the first one's retry
			}
		}
		r.retry.InitFirst(&mu, ask)
		during := func(d time.Duration, refused bool) []time.Duration {
			mu.Lock()
			asked, last, recordRefusal = nil, time.Now(), refused
			mu.Unlock()
			synctest.Sleep(d)
			mu.Lock()
			defer mu.Unlock()
			return asked
		}
		mu.AfterFirst(0, ask)
		synctest.Wait()
		first := during(time.Hour, true)
		require.Less(t, len(first), 3600/30+5)
		require.Equal(t, minRetryDelay, first[0])
		require.Equal(t, maxRetryDelay, first[len(first)-1])

		require.Len(t, during(time.Hour, false), 1)
		recordRefusal = true
		mu.AfterFirst(0, ask)
		synctest.Wait()
		require.Equal(t, minRetryDelay, during(time.Minute, true)[0])
		r.retry.Stop()
	})
}
