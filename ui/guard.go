package redislockui

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

// The page learns of the restart guard's pause from GuardPause. A cluster and a quorum have no pause that covers all
// keys. There it learns from the calls that are refused in this process, and from the callers that wait in any.

// A guardPause is the time for which the restart guard holds new locks back.
type guardPause struct {
	Left    float64 `json:"left_seconds"`
	AllKeys bool    `json:"all_keys"` // if not, it may concern only some
}

// readPause returns the end of the pause by this machine's clock, or zero if Redis has none.
func readPause(ctx context.Context, m *redislock.LockManager) (time.Time, error) {
	asked := time.Now()
	left, err := m.GuardPause(ctx)
	if left == 0 {
		return time.Time{}, err
	}
	return asked.Add(left), nil
}

// noteRefusal records the end of the pause, if that is why a call has failed. The caller holds p.mu.
func (p *Page) noteRefusal(e redislock.Event) {
	if pause, ok := errors.AsType[*redislock.PauseError](e.Err); ok {
		p.refusedUntil = later(p.refusedUntil, e.At.Add(pause.RetryAfter()))
	}
}

// heldBackUntil returns the end of the longest pause for which a caller in the reading waits.
func heldBackUntil(r *survey.Reading) (end time.Time) {
	for i := range r.Locks {
		l := &r.Locks[i]
		if !slices.ContainsFunc(l.Holders, func(h redislock.Party) bool { return h.Since.After(l.At) }) {
			continue // spares the conversion: only a hold that has yet to begin can be held back
		}
		end = later(end, r.At.Add(time.Duration(l.State().PausedFor*float64(time.Second))-r.Took))
	}
	return end
}

// pauseAt returns the pause, or nil if none is known. The caller holds p.mu.
func (p *Page) pauseAt(now time.Time) *guardPause {
	end := later(p.reader.pausedUntil, p.refusedUntil)
	if !end.After(now) {
		return nil
	}
	return &guardPause{Left: end.Sub(now).Seconds(), AllKeys: p.reader.pausedUntil.After(now)}
}
