package witness

import (
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// Present publishes the manager's identity and the lock's note, if any. It is called once the lock is held or waits in
// the line, and with each extension.
func (w *Witness) Present(t *lock.Tenure, now time.Time) {
	if w.Closed {
		return
	}
	w.Attend(t, now)
	w.Desk.List(t.TTL, now)
	if len(t.Options.Note) == 0 || t.State() != lock.Held {
		return
	}
	record := protocol.Record{Token: t.Token, Owner: w.Desk.Identity().Owner, Note: t.Options.Note}
	args := append([]any{t.Value, ownvalue.ID(t.Value), now.Sub(t.HeldSince()).Milliseconds()}, record.Args()...)
	for _, r := range w.Desk.Runners() {
		e := inspect.Call("describe.lua", []any{t.Key, protocol.AboutOf(t.Key)}, args...)
		e.Done = func(_ any, err error) {
			if protocol.IsDenied(err) {
				t.Amend().Note = nil // it would be forbidden each time
			}
		}
		r.Send(e)
	}
}
