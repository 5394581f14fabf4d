package goredis

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVersionsAreComparedAsNumbers(t *testing.T) {
	for version, want := range map[string]int{"9.7.3": 7, "9.24.0-beta.1": 24, "9.100.0": 100} {
		require.Equal(t, want, minorOf(version), version)
	}
	require.GreaterOrEqual(t, minor, 19)
}
