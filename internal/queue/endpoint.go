package queue

import (
	"maps"
	"time"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// Some services put one endpoint in front of several shards, and require a plain client. They refuse a script whose
// keys are in different hash slots, as a lock and the global fence are. So the first CROSSSLOT makes the manager find
// out whether the address serves all slots. If it does, each slot gets a fence of its own, as in a cluster, and an
// ordinary channel for its grants.
//
// Invariant: all managers choose the same names for a key. The keys in the slot of the global fence get no CROSSSLOT,
// so they keep that fence. Claims get none either, but the raise.lua before them does, and then their tokens are not
// used.

// An endpoint is what is known about the shards behind a single address.
type endpoint struct {
	kind    endpointKind
	waiting []func() // called when the running findShards has ended
}

type endpointKind uint8

const (
	unsharded   endpointKind = iota // no sign of shards so far
	allSlots                        // the endpoint checks slots, and serves them all
	clusterNode                     // the endpoint serves some slots, and the client cannot follow redirections
)

var fenceSlot = protocol.SlotOf(protocol.FenceKey)

// number returns 0 for the keys that use the global fence, and otherwise the hash slot plus one.
func (t *oneServer) number(key string) uint16 {
	if t.behind.kind != allSlots {
		return 0
	}
	if slot := protocol.SlotOf(key); slot != fenceSlot {
		return slot + 1
	}
	return 0
}

func (*oneServer) tag(number uint16) string {
	if number == 0 {
		return ""
	}
	return protocol.SlotTag(number - 1)
}

func (*oneServer) idle(be *Backend, sl *slot) {
	if sl.number != 0 {
		be.leaveIdleSlot(sl)
	}
}

// isShardedEndpoint reports whether the address is known to be an endpoint in front of several shards.
func (be *Backend) isShardedEndpoint() bool {
	t, ok := be.topology.(*oneServer)
	return ok && t.behind.kind == allSlots
}

// findShards finds out what is behind an address that has answered CROSSSLOT. It calls f, with the mutex held, once
// that is known or the attempt has failed.
func (be *Backend) findShards(f func()) {
	t, ok := be.topology.(*oneServer)
	if !ok || t.behind.kind != unsharded || be.Closed() {
		f()
		return
	}
	e := &t.behind
	e.waiting = append(e.waiting, f)
	if len(e.waiting) > 1 {
		return
	}
	be.classifyEndpoint(func(kind endpointKind) {
		e.kind = kind
		if sl := be.slots[0]; sl != nil {
			for _, ln := range maps.Clone(sl.lines) {
				be.moveToItsSlot(ln)
				be.sendUnsent(ln, time.Now())
			}
		}
		waiting := e.waiting
		e.waiting = nil
		for _, f := range waiting {
			f()
		}
	})
}

// classifyEndpoint classifies an endpoint by asking for keys all over the hash slots: a node of a cluster redirects some.
func (be *Backend) classifyEndpoint(done func(endpointKind)) {
	const samples = 32
	kind, pending := allSlots, samples
	for i := range samples {
		_, _, probe := protocol.SharedNames(protocol.SlotTag(uint16(i * protocol.Slots / samples)))
		be.calls.Send(&calls.Call{Args: []any{"exists", probe}, Waiter: calls.Caller, Timeout: calls.QueryTimeout, Done: func(_ any, err error) {
			if server.IsClusterError(err) {
				kind = clusterNode
			} else if err != nil && kind == allSlots {
				kind = unsharded
			}
			pending--
			if pending == 0 {
				done(kind)
			}
		}})
	}
}

// moveToItsSlot moves a line to its key's slot, which changes when a sharded endpoint is discovered.
func (be *Backend) moveToItsSlot(ln *line) {
	from, to := ln.slot, be.slotOf(ln.Key)
	if from == to {
		return
	}
	if !ln.isDropped() {
		be.unwatch(ln)
		delete(from.lines, ln.Key)
		to.lines[ln.Key] = ln
	}
	ln.slot, ln.args = to, nil
	if from.subscribedOn != nil && ln.Length > 0 {
		be.listen(to) // otherwise Redis would skip the line's waiters as dead
	}
}
