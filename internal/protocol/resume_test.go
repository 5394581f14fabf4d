package protocol

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHandleRoundTrip(t *testing.T) {
	for _, h := range []Handle{
		{Name: "key", Value: "manager.1.secret"},
		{Prefix: "app{:", Name: "a.b\x00\xff \"}", Value: "value"},
	} {
		require.Regexp(t, `^[A-Za-z0-9._-]+$`, h.String())
		got, ok := ParseHandle(h.String())
		require.True(t, ok)
		require.Equal(t, h, got)
	}
	for _, text := range []string{"", "redislock1", "redislock1...", "redislock2..a2V5.dmFsdWU", "redislock1..a2V5.?", "redislock1..a2V5.dmFsdWU.x"} {
		_, ok := ParseHandle(text)
		require.False(t, ok, text)
	}
}

func TestTruncatedReplyIsNotComplete(t *testing.T) {
	for _, whole := range []any{int64(0), "OK", []any{}, []any{int64(1)}, map[any]any{}} {
		require.True(t, IsComplete(whole))
	}
	for _, not := range []any{nil, "", []any(nil), map[any]any(nil)} {
		require.False(t, IsComplete(not))
	}
}
