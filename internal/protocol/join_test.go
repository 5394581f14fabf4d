package protocol

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDecodeJoinGivesEachWaiterItsOwnReply(t *testing.T) {
	const place = int64(1795315007927870)
	const now = time.Duration(place) * time.Microsecond
	reply := []any{[]any{int64(1), "1795315007", "927870", int64(9), int64(50), int64(1)}, -place}
	for i, want := range []AcquireReply{
		{Held: true, Server: now, Token: 9, Remaining: 50 * time.Millisecond, Absent: true},
		{Behind: true, BehindOther: true, Server: now, Score: place},
		{Behind: true, Server: now, Score: place + 1},
		{Behind: true, Server: now, Score: place + 2},
	} {
		got, err := DecodeJoin(reply, i+1)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	got, err := DecodeJoin([]any{"1795315007927870 50 50 holder"}, 3) // the first waiter has created the queue
	require.NoError(t, err)
	require.Equal(t, AcquireReply{Behind: true, Server: now, Score: place + 2}, got)
	for _, wrong := range []any{nil, place, []any{}, reply[:1], []any{"1795315007927870"}, []any{int64(0)}} {
		_, err := DecodeJoin(wrong, 2)
		require.Error(t, err, "%v", wrong)
	}
}
