package queue

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// WantedBy handles the notice that somebody waits for a key.
func (k *Keeper) WantedBy(w protocol.Wanted) {
	k.cutShort(w.Key)
	for _, part := range k.Watching(w.Key) {
		if slices.Contains(w.Locks, part.InRedis().Seq) {
			part.MarkContended()
		}
	}
}

// AskWhoWaits finds out whether somebody stands in line behind a lock that is held.
func (k *Keeper) AskWhoWaits(t *lock.Tenure) {
	for _, r := range k.witness.Desk.Runners() {
		r.Send(&inspect.Errand{Args: []any{"zrange", protocol.QueueOf(t.Key), 0, 1}, Done: func(reply any, _ error) {
			members, _ := reply.([]any)
			// A late request may have put the holder itself there.
			if slices.ContainsFunc(members, func(member any) bool { return member != ticketOf(t.InRedis()).member() }) {
				t.MarkContended()
			}
		}})
	}
}

// WaitedFor returns no owner value: the queue in Redis shows that somebody waits, whoever the holder is.
func (k *Keeper) WaitedFor(*lock.Line) string { return "" }

// WhoHolds asks Redis who holds the key that a tenure waits for.
func (k *Keeper) WhoHolds(t *lock.Tenure, _ time.Time, tell func(args []any)) {
	k.witness.Desk.Ask(t.Key, true, func(info inspect.Info, err error) { tell(ticketOf(t).whoHolds(info, err)) })
}

// whoHolds returns log attributes that say who has the key and where the ticket stands in the queue.
func (t *ticket) whoHolds(info inspect.Info, err error) (args []any) {
	if err != nil {
		return []any{"error", err}
	}
	if len(info.Holders) > 0 { // of several holders, the one whose lease ends first
		p := info.Holders[0]
		args = append(args, "holder", p.ID)
		if p.Owner != "" {
			args = append(args, "name", p.Owner, "host", p.Host, "pid", p.PID)
		}
		if !p.Since.IsZero() {
			args = append(args, "held for", info.At.Sub(p.Since).Round(time.Millisecond))
		}
		if p.Left > 0 { // else it has no end, or is just over
			args = append(args, "lease left", p.Left)
		}
	}
	id, joined := ownvalue.ID(t.Value), time.UnixMicro(t.score)
	place := slices.IndexFunc(info.Queue, func(p inspect.Party) bool {
		return p.ID == id && (!t.HasChosenValue() || p.Since.Equal(joined)) // chosen values have one id
	})
	if place >= 0 {
		args = append(args, "place", place+1)
	}
	return args
}
