package main

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

// A guarded waiter has a kind and a grant message of its own. Leases outlast the test, so a grant that is not
// understood leaves its waiter waiting in vain.
func TestGuardedCheckoutSharesAQueueWithThePreviousRelease(t *testing.T) {
	build(t, previous)
	for _, mode := range []string{"obey", "obey-guarded"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t, "+info")
			id := s.admin.InfoMap(t.Context(), "replication").Item("Replication", "master_replid")
			require.NoError(t, s.admin.Set(t.Context(), protocol.HistoryKey, id+" 0", 0).Err()) // the pause is over
			line := []*process{
				s.start(t, previous, mode), s.start(t, current, "obey-guarded"), s.start(t, current, "obey-guarded"), s.start(t, previous, mode),
			}
			line[0].tell(t, "lock key")
			last, err := strconv.ParseInt(line[0].hear(t), 10, 64)
			require.NoError(t, err)
			for i, p := range line[1:] {
				p.tell(t, "lock key")
				s.awaitWaiters(t, "key", int64(i+1))
			}
			for i, next := range line[1:] {
				line[i].tell(t, "unlock")
				token, err := strconv.ParseInt(next.hear(t), 10, 64)
				require.NoError(t, err)
				require.Greater(t, token, last)
				last = token
			}
			line[len(line)-1].tell(t, "unlock")
			for _, p := range line {
				require.Equal(t, "released\n", p.finish(t))
			}
		})
	}
}
