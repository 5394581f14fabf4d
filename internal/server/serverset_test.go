package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// A fakeMember only drains. Its unsent requests are functions, which run with the mutex held.
type fakeMember struct {
	unusedMethods
	mu     *base.Monitor
	unsent []func()
}

type unusedMethods interface {
	Rest()
	Close()
	Requests() int
	HasEnded() bool
	IsDone() bool
	HasPostponed() bool
	KeepsAnswering(time.Time) bool
	ReleaseUnanswered()
	Unsubscribe()
}

func (m *fakeMember) HasUnsent() bool { return len(m.unsent) > 0 }

func (m *fakeMember) Drain() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, send := range m.unsent {
		send()
	}
	m.unsent = nil
}

func TestDrainSendsRequestThatFollowsItsSlot(t *testing.T) {
	set := ServerSet[*fakeMember]{base: new(base.Base)}
	sent := false
	followSlot := func() {
		set.AddServer(&fakeMember{mu: &set.base.Mu, unsent: []func(){func() { sent = true }}})
	}
	set.AddServer(&fakeMember{mu: &set.base.Mu, unsent: []func(){followSlot}})
	set.drain()
	require.True(t, sent)
}
