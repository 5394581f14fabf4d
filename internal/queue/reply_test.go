package queue

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/server"
)

// A first call that try.lua declines goes to acquire.lua. If the reply is late, it may be the only sign that a copy of
// the request has taken the key.
func TestDeclinedTryFallsBackToAcquireScript(t *testing.T) {
	for _, late := range []bool{false, true} {
		m, l := newOfflineBackend(t, "key")
		m.Mu.Lock()
		s, o := m.Servers[0], &op{kind: opClaim, ticket: l}
		m.sendAcquire(o)
		b := s.Take()
		if late {
			o.Hedge = &server.Hedge{Copies: 1, Answered: true}
		}
		l.status.TakenOut()
		o.Cmd.SetErr(redis.Nil)
		again, failed := sender{s}.HandleReplies(b, time.Now())
		m.Mu.Unlock()
		require.False(t, failed)
		require.Equal(t, !late, len(again) == 1, "it is sent again")
		require.Equal(t, late, !l.status.Fresh(), "the key may have its value")
	}
}

// A claim is given up while its batch is in flight. Its commands then belong to the goroutine that sends them: here it
// has none, so reading them panics.
func TestAbandonedClaimDoesNotReadInFlightCommands(t *testing.T) {
	m, l := newOfflineBackend(t, "key")
	m.Mu.Lock()
	defer m.Mu.Unlock()
	o := &op{kind: opClaim, ticket: l}
	m.sendAcquire(o)
	require.NotPanics(t, func() { m.Servers[0].giveUp(o, time.Now()) })
	require.True(t, l.status.Owns(), "it may have set the key")
}
