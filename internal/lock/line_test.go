package lock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestKnowsOnlyEndedLease(t *testing.T) {
	const longAgo, noTTL = -time.Hour, -1
	fromNow := func(d time.Duration) time.Time { return time.Now().Add(d) }
	// Each row changes one thing about a key that was last found taken long ago, with a lease of a minute.
	for name, c := range map[string]struct {
		change func(l *Lease)
		want   bool
	}{
		"the lease is long over": {func(*Lease) {}, true},
		"the lease lasts":        {func(l *Lease) { l.Line.RecordHolder("other", 2*time.Hour, fromNow(longAgo)) }, false},
		"the key has no TTL":     {func(l *Lease) { l.Line.RecordHolder("other", noTTL, fromNow(longAgo)) }, false},
		"no holder was named":    {func(l *Lease) { l.Line.lastHolder = nil }, false},
		// Its renewals do not move the last known lease.
		"an own caller holds the key":  {func(l *Lease) { l.Line.Holder = new(Lease) }, false},
		"found taken within the grace": {func(l *Lease) { l.Line.MarkTaken(fromNow(-recheckGrace)) }, false},
		"found taken before the grace": {func(l *Lease) { l.Line.MarkTaken(fromNow(-recheckGrace - 1)) }, true},
		"found taken during the call":  {func(l *Lease) { l.Began = fromNow(longAgo) }, false},
	} {
		runWithFake(t, name, func(t *testing.T, p *fakeBackend) {
			l := &Lease{table: p.Table, Line: new(Line), Began: time.Now()}
			l.Line.MarkTaken(fromNow(longAgo))
			l.Line.RecordHolder("other", time.Minute, fromNow(longAgo))
			c.change(l)
			p.runLocked(func() { require.Equal(t, c.want, l.KnowsOnlyEndedLease()) })
		})
	}
}
