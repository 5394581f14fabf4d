package ownvalue

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const manager = "dGhlIGlkIG9mIG1hbmFnZX"

func TestValueIdentifiesManagerAndLock(t *testing.T) {
	seen := make(map[string]bool)
	for range 100 {
		secret, err := Draw(context.Background())
		require.NoError(t, err)
		value := secret.Value(manager, 42)
		of, number, ok := Parse(value)
		require.True(t, ok, value)
		require.Equal(t, manager, of)
		require.EqualValues(t, 42, number)
		require.NotContains(t, seen, value)
		seen[value] = true

		of, number, ok = Parse(strings.Replace(value, ".42.", ".42.of a newer version.", 1))
		require.True(t, ok && of == manager && number == 42, value)
	}
}

// An ID reveals nothing of its value, and tells values apart.
func TestIDDoesNotRevealValue(t *testing.T) {
	first, err := Draw(context.Background())
	require.NoError(t, err)
	second, err := Draw(context.Background())
	require.NoError(t, err)
	value := first.Value(manager, 1)
	require.Len(t, ID(value), 12)
	require.Equal(t, ID(value), ID(first.Value(manager, 1)))
	require.NotEqual(t, ID(value), ID(second.Value(manager, 1)))
	require.NotContains(t, value, ID(value))

	for _, chosen := range []string{"", "worker-1", "a.1.b", "..", manager + ".1", manager + ".x." + strings.Repeat("A", secretLen), value + "."} {
		require.Equal(t, "chosen", ID(chosen), chosen)
	}
}
