package queue

import (
	"time"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// Convert asks Redis to change the mode of a tenure.
func (m *Keeper) Convert(c *lock.Conversion) {
	l, to := ticketOf(c.Tenure), c.To
	ask := protocol.Convert{
		Keys: l.line.scriptKeys(), Value: l.Value, Kind: l.KindText(), To: c.Value, Grants: l.line.slot.grants,
	}
	if to != nil {
		ask.ToKind = to.Kind.(string)
	}
	// The lease is not renewed meanwhile. To ask twice does no harm.
	m.askUntil(l.TTL/16, func(patience time.Duration) (any, error) {
		return m.request(l.line.slot, patience, ask.Append(nil, new(protocol.Loaded)))
	}, func(_ time.Time, v any, err error) bool { return m.converted(c, v, err) })
}

// converted takes in what Redis says. It reports whether it is to be asked again.
func (m *Keeper) converted(c *lock.Conversion, v any, err error) bool {
	l, now := ticketOf(c.Tenure), time.Now()
	var r protocol.ConvertReply
	if err == nil {
		r, err = protocol.DecodeConvert(v)
	} else if f := protocol.Classify(err); f != protocol.Final && !m.Closed && now.Before(l.ValidUntil) {
		return true
	}
	switch {
	case err != nil:
	case r.Done:
		l.valueArg = c.Value
	case r.Shared:
		err = fault.ErrNotAcquired
	default:
		err = fault.ErrTakenAway
	}
	c.End(r.Token, err, now)
	if l.State() == lock.Leaving {
		m.cleanUp(l) // which has waited for this
	}
	return false
}
