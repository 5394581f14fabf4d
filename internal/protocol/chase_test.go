package protocol_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

// All managers number their locks alike. So a second round may pass through other managers with the same numbers, and
// then its links are not those of the first round.
func TestDeadlockProbeDigestDistinguishesManagers(t *testing.T) {
	around := func(managers ...string) (c protocol.DeadlockProbe) {
		for i, m := range managers {
			next := managers[(i+1)%len(managers)]
			c.Links = append(c.Links, protocol.Link{
				Waiter: protocol.End{Manager: m, Number: 4}, Holder: protocol.End{Manager: next, Number: 2},
			})
		}
		return c
	}
	first := around("a", "b", "c")
	for _, other := range []protocol.DeadlockProbe{around("a", "d", "c"), around("a", "c", "b"), around("a", "b")} {
		other.Before = first.Digest()
		require.False(t, other.IsConfirmed())
	}
	again := around("a", "b", "c")
	require.False(t, again.IsConfirmed())
	again.Before = first.Digest()
	require.True(t, again.IsConfirmed())
}
