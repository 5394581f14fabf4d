package adaptertest

import (
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
)

// PanicInDefaultLog makes slog.Default panic at each message that begins with prefix, until the test ends. It counts the
// panics. The test must not be parallel.
func PanicInDefaultLog(t testing.TB, prefix string) (panics *atomic.Int32) {
	panics = new(atomic.Int32)
	setDefault(t, slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if strings.HasPrefix(a.Value.String(), prefix) {
			panics.Add(1)
			panic("a faulty logger")
		}
		return a
	}})))
	return panics
}
