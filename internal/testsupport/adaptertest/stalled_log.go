package adaptertest

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
)

// StallDefaultLog makes slog.Default block until the test ends. It counts the blocked messages that begin with prefix.
// The test must not be parallel.
func StallDefaultLog(t testing.TB, prefix string) (blocked *atomic.Int32) {
	log := &stalledLog{prefix: prefix, until: t.Context().Done()}
	setDefault(t, slog.New(log))
	return &log.blocked
}

type stalledLog struct {
	prefix  string
	until   <-chan struct{}
	blocked atomic.Int32
}

func (l *stalledLog) Enabled(context.Context, slog.Level) bool { return true }
func (l *stalledLog) WithAttrs([]slog.Attr) slog.Handler       { return l }
func (l *stalledLog) WithGroup(string) slog.Handler            { return l }

func (l *stalledLog) Handle(_ context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, l.prefix) {
		l.blocked.Add(1)
	}
	<-l.until
	return nil
}
