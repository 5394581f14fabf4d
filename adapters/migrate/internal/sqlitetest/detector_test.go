package sqlitetest

import (
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// For this package's tests the linker takes a dependency's copy of the generic code of sync.Map. If that were compiled without
// the race detector to save time, the detector would report races where there are none: here always, and in other tests by chance.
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
