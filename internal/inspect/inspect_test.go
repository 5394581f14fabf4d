package inspect

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/protocol"
)

func held(holder string, remaining time.Duration) protocol.LockState {
	return protocol.LockState{Held: true, Holder: holder, Remaining: remaining}
}

// The holder is the owner on a majority of servers, for as long as a majority keeps its key. If no holder can be
// determined, the error quotes each server's answer.
func TestMajorityDeterminesHolder(t *testing.T) {
	errRefused := errors.New("connection refused")
	free := protocol.LockState{}
	for name, c := range map[string]struct {
		answers   []protocol.LockState
		failures  []error
		holder    string
		remaining time.Duration
		wantErr   string
	}{
		"one server":         {answers: []protocol.LockState{held("a", time.Second)}, failures: []error{nil}, holder: "a", remaining: time.Second},
		"one server fails":   {answers: make([]protocol.LockState, 1), failures: []error{errRefused}, wantErr: "connection refused"},
		"a majority":         {answers: []protocol.LockState{held("a", time.Minute), held("b", time.Hour), held("a", time.Second)}, failures: make([]error, 3), holder: "a", remaining: time.Second},
		"one without expiry": {answers: []protocol.LockState{held("a", -1), held("a", time.Second), free}, failures: []error{nil, nil, errRefused}, holder: "a", remaining: time.Second},
		"free":               {answers: []protocol.LockState{free, free, held("a", time.Second)}, failures: make([]error, 3)},
		"no majority":        {answers: []protocol.LockState{held("a", 1), held("b", 1), free}, failures: []error{nil, nil, errRefused}, wantErr: "no majority: 2 of 3 nodes answered"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := (&query{answers: c.answers, failures: c.failures}).majority()
			if c.wantErr != "" {
				require.ErrorContains(t, err, c.wantErr)
				require.ErrorIs(t, err, errRefused)
				return
			}
			require.NoError(t, err)
			require.Equal(t, c.holder != "", s.Held)
			require.Equal(t, c.remaining, s.Remaining)
			if s.Held {
				require.Equal(t, c.holder, s.Holder)
			}
		})
	}
}

// The public form of an owner's name reveals neither host nor process.
func TestDefaultNameIsShownWithoutHostAndProcess(t *testing.T) {
	ins := &Inspector{base: &base.Base{ID: "manager"}}
	var p Party
	ins.FillIdentity(&p, "manager")
	require.NotEmpty(t, p.Host)
	require.NotContains(t, PublicName(p.Owner, p.Host, p.PID), p.Host+"/")
	require.Equal(t, "billing", PublicName("billing", p.Host, p.PID))
	require.True(t, ins.IsCached("manager", time.Now()))
	require.False(t, ins.IsCached("another", time.Now()))
}
