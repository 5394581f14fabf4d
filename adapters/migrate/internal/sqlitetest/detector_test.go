package sqlitetest

import (
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// The Makefile builds miniredis and SQLite without the race detector. For this package's tests the linker takes their
// copy of the generic code of sync.Map. If the detector does not see the atomic operations in that copy, it reports races
// where there are none: here always, and in other tests by chance.
func TestRaceDetectorSeesSyncMapOrdering(t *testing.T) {
	var published sync.Map
	go func() { published.Store("key", &[]string{"written before"}) }()
	for {
		if value, ok := published.Load("key"); ok {
			require.Equal(t, "written before", (*value.(*[]string))[0])
			return
		}
		runtime.Gosched()
	}
}
