package pipeline

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVersionsAreComparedAsNumbers(t *testing.T) {
	for version, minor := range map[string]int{"9.7.3": 7, "9.24.0-beta.1": 24, "9.100.0": 100} {
		require.Equal(t, minor, minorOf(version), version)
	}
	require.True(t, GoRedisAtLeast(19))
	require.False(t, GoRedisAtLeast(1000))
}
