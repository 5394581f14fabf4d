package protocol

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParseMemberAcceptsAnyKind(t *testing.T) {
	m := Member{Manager: "manager", TTL: 1500 * time.Millisecond, Seq: 7, Value: "a:value: with colons"}
	require.Equal(t, "manager:1500:7:1x1:a:value: with colons", m.String())
	for _, text := range []string{m.String(), "manager:1500:7:2r1,more=x:a:value: with colons", "manager:1500:7:1p3/5:a:value: with colons"} {
		read, ok := ParseMember(text)
		require.True(t, ok, text)
		require.Equal(t, text, read.String())
		read.Kind = ""
		require.Equal(t, m, read)
	}
	for _, text := range []string{"", "value", "manager:1500:7:value", "manager:x:7:1x1:value", "manager:1500:-7:1x1:value"} {
		_, ok := ParseMember(text)
		require.False(t, ok, text)
	}
}
