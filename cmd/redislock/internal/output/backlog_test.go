//go:build unix

package output

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAStalledBacklogNeitherBlocksNorGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b backlog
		var written []int
		began, read := time.Now(), make(chan struct{})
		for i := range 10 * maxBacklog {
			b.add(func() { <-read; written = append(written, i) })
		}
		require.Equal(t, stalledAfter, time.Since(began))
		close(read)
		b.flush()
		require.Len(t, written, maxBacklog)
		require.IsIncreasing(t, written)

		b.add(func() { written = nil })
		require.Empty(t, written, "a stream that is read again is written at once")
	})
}
