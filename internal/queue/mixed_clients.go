package queue

import (
	"log/slog"
	"strconv"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// go-redis has two kinds of client for Sentinel: a plain one, and a cluster client. With the cluster client, a manager
// uses the key names of a cluster, and must keep doing so for compatibility with the previous release. So that tokens
// increase across both kinds, such a manager draws from the slot's fence and from the fence of plain clients at once.
//
// The two kinds still do not receive each other's grants. So a manager periodically checks for the other kind, and logs it.

// A clientKindCheck is the state of the periodic check for managers with the other kind of Sentinel client. It is guarded
// by the manager's mutex.
type clientKindCheck struct {
	sentinel  bool // the client is a Sentinel client; constant
	twoFences bool // the client is Sentinel's cluster client; constant

	pause     time.Duration // the interval between two checks
	notBefore time.Time
}

// maxClientKindCheckInterval bounds the interval between checks. It is also how long a token counts as a sign of the other
// kind of client.
const maxClientKindCheckInterval = time.Minute

// checkForMixedClients checks, when due, whether the other kind of Sentinel client uses the key of a lock just granted.
func (be *Backend) checkForMixedClients(t *ticket, now time.Time) {
	f := &be.clientKind
	if !f.sentinel || now.Before(f.notBefore) {
		return
	}
	var call *calls.Call
	var found func(reply any) bool
	switch before, _, known := ownvalue.Parse(t.line.LastHolder().Holder); {
	case !f.twoFences:
		fence, _, _ := protocol.SharedNames(protocol.SlotTag(protocol.SlotOf(t.Key)))
		recent := t.Token - maxClientKindCheckInterval.Microseconds()
		call, found = &calls.Call{Args: []any{"get", fence}}, func(reply any) bool {
			text, _ := reply.(string)
			token, err := strconv.ParseInt(text, 10, 64)
			return err == nil && token > recent
		}
	case known && before != be.ID:
		call, found = calls.Script("probe.lua", []any{t.line.slot.probe}, protocol.GrantChannel+before, "numsub"), func(reply any) bool {
			subscribers, _, err := protocol.DecodeProbe(reply)
			return err == nil && subscribers > 0
		}
	default:
		return
	}
	f.pause = min(max(2*f.pause, pipeline.MinPause), maxClientKindCheckInterval)
	f.notBefore = now.Add(f.pause)
	call.Done = func(reply any, err error) {
		if err == nil && found(reply) {
			be.AlertLater(slog.LevelError, "", "managers use both of go-redis's clients for Sentinel, so waiters lose their turns: "+
				"use NewFailoverClient in all programs, or NewUniversalClient without RouteByLatency and RouteRandomly")
		}
	}
	be.calls.Send(call)
}
