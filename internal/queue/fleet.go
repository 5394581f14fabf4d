package queue

import (
	"log/slog"
	"strconv"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// go-redis has two clients for Sentinel: a plain one, and a cluster client. Managers use the names of a cluster with the
// second, and must go on to do so for the sake of earlier releases. So that tokens rise beside managers of either kind,
// such a manager draws from the fence of the slot and from that of plain clients at once.
//
// The two kinds still do not hear each other's grants, and an earlier release draws from one fence only. So a manager
// looks for the other kind now and then, and logs it.

// A fleet is what a manager knows about the other kind. It is guarded by the manager's mutex.
type fleet struct {
	sentinel  bool // the client is one of Sentinel; it never changes
	twoFences bool // and a cluster client; likewise

	pause     time.Duration // between two looks
	notBefore time.Time
}

// maxFleetPause bounds the pause, and is how long a token of the other kind counts as a sign of it.
const maxFleetPause = time.Minute

// lookForOtherKind asks, if that is due, whether the other kind uses the key of a lock that has just been granted.
func (be *Backend) lookForOtherKind(t *ticket, now time.Time) {
	f := &be.fleet
	if !f.sentinel || now.Before(f.notBefore) {
		return
	}
	var call *inspect.Call
	var found func(reply any) bool
	switch before, _, known := ownvalue.Parse(t.line.Seen().Holder); {
	case !f.twoFences:
		fence, _, _ := protocol.SharedNames(protocol.SlotTag(protocol.SlotOf(t.Key)))
		recent := t.Token - maxFleetPause.Microseconds()
		call, found = &inspect.Call{Args: []any{"get", fence}}, func(reply any) bool {
			text, _ := reply.(string)
			token, err := strconv.ParseInt(text, 10, 64)
			return err == nil && token > recent
		}
	case known && before != be.ID:
		call, found = inspect.Script("probe.lua", []any{t.line.slot.probe}, protocol.GrantChannel+before, "numsub"), func(reply any) bool {
			subscribers, _, err := protocol.DecodeProbe(reply)
			return err == nil && subscribers > 0
		}
	default:
		return
	}
	f.pause = min(max(2*f.pause, pipeline.MinPause), maxFleetPause)
	f.notBefore = now.Add(f.pause)
	call.Done = func(reply any, err error) {
		if err == nil && found(reply) {
			be.AlertLater(slog.LevelError, "", "managers use both of go-redis's clients for Sentinel, so waiters lose their turns, and with earlier "+
				"releases tokens can fall: use NewFailoverClient in all programs, or NewUniversalClient without RouteByLatency and RouteRandomly")
		}
	}
	be.notifier.Inspector.Runners()[0].Send(call)
}
