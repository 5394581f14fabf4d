package queue

import (
	"time"

	"github.com/redislock/redislock/internal/congestion"
	"github.com/redislock/redislock/internal/ownvalue"
)

// This file gives the package congestion what it has to know of a slot or a line.

// lag returns the lag of the slot's server. It is 0 for a slot without a subscription, in which nobody can queue.
func (sl *slot) lag() congestion.Lag {
	if sl.subscribedOn == nil {
		return 0
	}
	return sl.subscribedOn.RTT().Lag()
}

// expectsQueue reports whether the slot's keys are joined without a claim, and released without free.lua.
func (sl *slot) expectsQueue() bool {
	return sl.ready && sl.lag().ExpectsQueue(sl.subscribedOn.joins, sl.subscribedOn.Requests())
}

func (ln *line) putsOffWatching(now time.Time) bool {
	return ln.expectsHandover() && ln.slot.lag().PutsOffWatching(ln.LastHolder().SeenFor, now.Sub(ln.First.Began))
}

func (ln *line) putsOffRecheck() bool {
	return ln.slot.lag().PutsOffRecheck(ln.LastHolder().SeenFor) && ln.expectsHandover()
}

// expectsHandover reports whether the first waiter will probably be handed the key. Another program hands nothing over, but
// a waiter ahead watches the key then.
func (ln *line) expectsHandover() bool {
	holder := ln.LastHolder().Holder
	return ln.Length > 0 && (holder == "" || ownvalue.IsOurs(holder) || ln.first().holderMayKnow)
}

// mayRelyOnOthers reports whether a waiter that did not begin the queue may assume, until its next recheck, that those ahead
// see to the holder. A watched key gets no recheck soon. And another program's holders can follow each other without
// moving the queue, long after those ahead have left.
func (ln *line) mayRelyOnOthers(isRecheck bool) bool {
	seen := ln.LastHolder()
	return !ln.watched && seen.IsNew() && (!isRecheck || ownvalue.IsOurs(seen.Holder))
}
