package lock

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGoroutineWithoutANumberCountsAsAnother(t *testing.T) {
	require.EqualValues(t, 42, goroutineIn("goroutine 42 [running]:"))
	require.Equal(t, goroutineID(), goroutineID())
	for _, trace := range []string{"", "thread 42", "goroutine 0 [idle]:"} {
		l := &Lock{call: CallDo}
		l.ensureExtras().goroutine = goroutineIn(trace)
		require.True(t, l.isOfAnotherGoroutine(func() uint64 { return goroutineIn(trace) }), "%q", trace)
	}
}
