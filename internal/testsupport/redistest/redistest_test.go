package redistest

import (
	"fmt"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// An ending is a test that records how it was ended.
type ending struct {
	testing.TB
	how string
}

func (e *ending) Skip(args ...any)  { e.end("skipped: ", args) }
func (e *ending) Fatal(args ...any) { e.end("failed: ", args) }

func (e *ending) end(verdict string, args []any) {
	e.how = verdict + fmt.Sprint(args...)
	runtime.Goexit()
}

func TestMissingServerSkipsATestUnlessItIsRequired(t *testing.T) {
	t.Setenv("PATH", "")
	for value, want := range map[string]string{"": "skipped", "1": "failed"} {
		t.Setenv(required, value)
		test := &ending{TB: t}
		var running sync.WaitGroup
		running.Go(func() { Start(test) })
		running.Wait()
		require.Contains(t, test.how, want+": redis-server is missing; install it")
	}
}
