package witness

import (
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// Present has others see who the lock's manager is, and the lock's note if it has one, once
// the lock is held or waits in the line, and with each extension.
func (m *Witness) Present(l *lock.Tenure, now time.Time) {
	if m.Closed {
		return
	}
	m.Attend(l, now)
	m.Desk.List(l.TTL, now)
	if len(l.Options.Note) == 0 || l.State() != lock.Held {
		return
	}
	record := protocol.Record{Token: l.Token, Owner: m.Desk.Identity().Owner, Note: l.Options.Note}
	args := append([]any{l.Value, ownvalue.ID(l.Value), now.Sub(l.HeldSince()).Milliseconds()}, record.Args()...)
	for _, r := range m.Desk.Runners() {
		e := inspect.Call("describe.lua", []any{l.Key, protocol.AboutOf(l.Key)}, args...)
		e.Done = func(_ any, err error) {
			if protocol.IsDenied(err) {
				l.Amend().Note = nil // it would be forbidden each time
			}
		}
		r.Send(e)
	}
}
