package protocol_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/protocol"
)

// Unrecognized entries that others have left in the queue or in the record are skipped.
func TestDecodeLockStateSkipsUnknownEntries(t *testing.T) {
	s, err := protocol.DecodeLockState([]any{
		"1795315007", "927870", int64(1), "value", int64(-1), int64(3),
		[]any{"junk", "1", "manager:1000:7:1x1:a:value", "1795315007000000", int64(5), "2"},
		[]any{"id", "x", "since", "soon", "token", "12", "note", "{", "later", "field"},
		[]any{"junk", "soon"}, "junk",
	})
	require.NoError(t, err)
	require.Negative(t, s.Remaining)
	require.EqualValues(t, 3, s.Waiting)
	require.Equal(t, []protocol.Waiter{{
		Manager: "manager", TTL: time.Second, Seq: 7, Value: "a:value", Score: 1795315007000000,
	}}, s.Queue)
	require.Equal(t, protocol.Record{ID: "x", Token: 12}, s.Record)
}

// No reply causes a panic, or yields a lease above MaxTTL.
func FuzzLockState(f *testing.F) {
	f.Add("1795315007", "927870", int64(1), int64(5000), int64(1), "manager:1000:7:1x1:value", "1795315007000000", "note", `{"job":"42"}`)
	f.Add("0", "0", int64(1), int64(5000), int64(1), "limit", "-5", "", "limit") // a foreign value, like an entry of the sharers
	f.Add("-1", "1000000", int64(2), int64(1<<62), int64(-1), ":::::", "1e300", "since", "9223372036854775807")
	f.Fuzz(func(t *testing.T, seconds, micros string, held, remaining, waiting int64, member, score, field, value string) {
		for _, reply := range []any{
			[]any{seconds, micros, held, value, remaining, waiting, []any{member, score, member}, []any{field, value, field}, []any{member, score, value}, value},
			[]any{seconds, micros, held, "S.1.x", remaining, waiting, []any{}, []any{}, []any{"S.1.x", "-1", member, score, "1:y", value}, member},
			[]any{seconds, micros, held, nil, remaining, waiting, member, []any{field}},
			[]any{seconds, micros}, value, nil,
		} {
			s, err := protocol.DecodeLockState(reply)
			if err != nil {
				require.Empty(t, s)
				continue
			}
			require.LessOrEqual(t, s.Remaining, clock.MaxTTL)
			require.GreaterOrEqual(t, s.Server, time.Duration(0))
		}
	})
}

// A directory entry survives a round trip, and no text causes a panic.
func FuzzIdentity(f *testing.F) {
	f.Add("billing", "host", 42, `{"owner":"billing","host":"host","pid":42}`)
	f.Add("", "", 0, `null`)
	f.Fuzz(func(t *testing.T, owner, host string, pid int, text string) {
		_, _ = protocol.DecodeIdentity(text)
		written := protocol.Identity{Owner: owner, Host: host, PID: pid}
		read, err := protocol.DecodeIdentity(written.Encode())
		if written == (protocol.Identity{}) {
			require.Error(t, err)
			return
		}
		require.NoError(t, err)
		require.Equal(t, pid, read.PID)
	})
}

// Scores arrive as numbers or as text, and from miniredis, which users' tests use, with an exponent.
func TestScoresAreParsedInEveryFormat(t *testing.T) {
	for _, score := range []any{"1795317900112233", "1.795317900112233e+15", 1795317900112233.0, int64(1795317900112233)} {
		n, ok := protocol.AsInt(score)
		require.True(t, ok, score)
		require.Equal(t, int64(1795317900112233), n)
	}
	for _, other := range []any{"", "x", "1.5", "NaN", "+Inf", "1e300", nil} {
		_, ok := protocol.AsInt(other)
		require.False(t, ok, other)
	}
}
