package suite

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// One of three leads, and when it resigns another does, with a higher term; the others are told
// who it is.
func suiteLead(t *testing.T, on *site) {
	key := on.key(t, "key")
	type leader struct {
		name   string
		term   context.Context
		resign context.CancelFunc
	}
	leaders, ended := make(chan leader, 3), make(chan error, 3)
	for _, name := range []string{"a", "b", "c"} {
		m, opts := on.manager(t), []redislock.LockOption{redislock.WithProclaim(name)}
		if on.majority > 0 {
			opts = nil
		}
		short, resign := context.WithCancel(ctx)
		t.Cleanup(resign)
		go func() {
			ended <- m.Lead(short, key, 10*time.Second, func(term context.Context) error {
				leaders <- leader{name, term, resign}
				<-term.Done()
				return nil
			}, opts...)
		}()
	}

	observer := on.manager(t)
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	seen := make(chan redislock.Leader, 100)
	go func() {
		defer close(seen)
		for leader, err := range observer.Leaders(short, key) {
			if err != nil {
				return
			}
			seen <- leader
		}
	}()
	last := int64(0)
	for range 3 {
		now := harness.Receive(t, leaders)
		l := redislock.FromContext(now.term)
		require.Greater(t, l.Token(), last)
		last = l.Token()
		require.Equal(t, l.Value(), on.owner(t, key))
		if on.majority == 0 {
			for shown := harness.Receive(t, seen); shown.Token != last; shown = harness.Receive(t, seen) {
				require.Less(t, shown.Token, last)
			}
			shown, err := observer.Leader(ctx, key)
			require.NoError(t, err)
			require.Equal(t, []any{now.name, last}, []any{shown.Value, shown.Token})
		} else {
			_, err := observer.Leader(ctx, key)
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
		}
		now.resign()
		require.NoError(t, harness.Receive(t, ended))
	}
	if on.majority == 0 {
		for shown := harness.Receive(t, seen); shown.ID != ""; shown = harness.Receive(t, seen) {
			require.LessOrEqual(t, shown.Token, last)
		}
		_, err := observer.Leader(ctx, key)
		require.ErrorIs(t, err, redislock.ErrNoLeader)
	}
}
