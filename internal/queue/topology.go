package queue

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file finds out which server has which key: one server, the masters of a cluster, or the shards behind an endpoint.

// oneServer is the topology of a single address: a server, a Sentinel's master, or an endpoint in front of several shards.
type oneServer struct {
	behind endpoint // guarded by the manager's mutex
}

func (*oneServer) shardOf(be *Backend, _ *slot) *shard       { return be.Servers[0] }
func (*oneServer) sharded() bool                             { return false }
func (*oneServer) suspect(*Backend)                          {}
func (*oneServer) onUnseenSubscription(_ *Backend, sl *slot) { sl.subscribedOn.events.Reconnect() }
func (*oneServer) isUnexpectedCluster(err error) bool        { return server.IsClusterError(err) }

func (ct *clusterTopology) number(key string) uint16       { return protocol.SlotOf(key) }
func (ct *clusterTopology) tag(number uint16) string       { return protocol.SlotTag(number) }
func (ct *clusterTopology) sharded() bool                  { return true }
func (ct *clusterTopology) isUnexpectedCluster(error) bool { return false }
func (ct *clusterTopology) idle(be *Backend, sl *slot)     { be.unlisten(sl) }
func (ct *clusterTopology) onUnseenSubscription(_ *Backend, sl *slot) {
	sl.subscribedOn.events.relocate(sl)
}

// servers returns the clients of all servers that take writes. It is called without the mutex.
func (*oneServer) servers(_ context.Context, be *Backend) (all []redis.UniversalClient, err error) {
	for _, s := range be.Servers {
		all = append(all, s.Node)
	}
	return all, nil
}

// reloadTimeout is how long a list of the masters waits for the client to reload it. The client asks over its main pool,
// and may ask a node that hangs.
const reloadTimeout = 2 * time.Second

// servers returns the clients of the masters that have slots. From 9.24 on, go-redis also lists those without any,
// which may be dead. It is called without the mutex.
func (ct *clusterTopology) servers(ctx context.Context, _ *Backend) ([]redis.UniversalClient, error) {
	listed, err := pipeline.Within(ctx, reloadTimeout, func(ctx context.Context) (all []redis.UniversalClient, err error) {
		var mu sync.Mutex
		err = ct.cluster.ForEachMaster(ctx, func(_ context.Context, master *redis.Client) error {
			mu.Lock()
			defer mu.Unlock()
			all = append(all, master)
			return nil
		})
		return all, err
	})
	if err != nil && !errors.Is(err, errs.ErrNoAnswer) {
		return nil, err
	}
	var serving []redis.UniversalClient
	for slot := range uint16(protocol.Slots) {
		master, err := ct.cluster.MasterForKey(ctx, protocol.SlotTag(slot))
		switch {
		case err != nil && listed == nil:
			return nil, err
		case err != nil:
			return listed, nil // the slot's master has failed; the caller's own request will report that
		case !slices.Contains(serving, redis.UniversalClient(master)):
			serving = append(serving, master)
		}
	}
	return serving, nil
}

// clusterTopology tracks which master of a cluster serves which slot. The client knows this too; the backend needs it to
// separate the requests for different servers, and to subscribe where the keys are.
//
// The client first contacts the cluster with the first request. Until one has succeeded, everything goes through the
// first shard, which has no node of its own.
//
// It is guarded by the manager's mutex.
type clusterTopology struct {
	cluster server.Cluster
	byNode  map[*redis.Client]*shard

	timer     base.Timer // runs refresh
	refreshes int        // consecutive refreshes that found a problem
}

func (ct *clusterTopology) shardOf(be *Backend, sl *slot) *shard {
	node := be.calls.MasterOf(sl.key)
	if node == nil {
		return be.Servers[0] // the master is unknown; the first shard's client keeps looking for it
	}
	s := ct.byNode[node]
	if s == nil {
		s = be.newShard(be.client, node)
		ct.byNode[node] = s
	}
	return s
}

// suspect refreshes the topology, repeatedly until it is healthy, after a failure that a change of topology may have
// caused.
func (ct *clusterTopology) suspect(be *Backend) {
	if ct.timer.Armed() || be.Closed() {
		return
	}
	be.Mu.Later(func() { ct.cluster.ReloadState(context.Background()) }) // ReloadState is asynchronous
	ct.timer.Reset(pipeline.Backoff(ct.refreshes))
}

// refresh moves unsent requests and subscriptions to the servers that the client now names for their slots.
func (ct *clusterTopology) refresh(be *Backend) {
	if be.Closed() {
		return
	}
	unhealthy := false
	for _, s := range slices.Clone(be.Servers) {
		for _, o := range s.WithdrawAll() {
			be.submit(o)
		}
		// The first shard is never dropped, and may get no later request that would end its failures.
		counts := s.Node != nil || !s.IsIdle()
		unhealthy = unhealthy || (counts && s.IsUnhealthy(time.Now()))
	}
	for _, sl := range be.slots {
		if !be.wantsSubscription(sl) {
			continue
		}
		if s := be.shardOf(sl); sl.subscribedOn != s {
			be.unlisten(sl)
			be.listen(sl)
		}
		unhealthy = unhealthy || (sl.hasWaiters() && !sl.ready)
	}
	ct.dropIdleShards(be)
	if !unhealthy {
		ct.refreshes = 0
		return
	}
	ct.refreshes++
	ct.suspect(be)
}

// wantsSubscription reports whether a slot that is in use has a subscription, or has waiters that need one.
func (be *Backend) wantsSubscription(sl *slot) bool {
	if sl.subscribedOn != nil {
		return len(sl.lines) > 0
	}
	return sl.hasWaiters() && be.subscribes(time.Now())
}

// subscribes reports whether waiters should have a subscription at present. Polling waiters need one only for events.
func (be *Backend) subscribes(now time.Time) bool {
	return !be.polls() || (be.opts.Keyspace != lock.KeyspaceOff && now.After(be.noEventsUntil))
}

// dropIdleShards forgets idle shards, as their servers may be gone for good. A request recreates a shard that it needs.
func (ct *clusterTopology) dropIdleShards(be *Backend) {
	for node, s := range ct.byNode {
		if !s.IsIdle() || s.events.IsRunning() {
			continue
		}
		delete(ct.byNode, node)
		be.RemoveServer(s)
		s.Close()
	}
}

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
		be.unlisten(sl)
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

var (
	errCluster           = errors.New("the server is part of a Redis Cluster: NewLockManager needs a redis.ClusterClient")
	errNoClock           = errors.New("this server refuses TIME inside scripts, which the queue needs: use WithPolling")
	errClosesConnections = errors.New("the server closes each connection without an answer: it may expect TLS, or be a proxy that does not know HELLO, such as twemproxy")
	errNoWait            = errors.New("replicas cannot be asked: Redis refuses WAIT")
)

// withSetupHint adds a hint about the caller's setup to the error of an acquire, if one applies.
func (be *Backend) withSetupHint(failure protocol.Failure, err error) error {
	switch {
	case be.topology.isUnexpectedCluster(err):
		return errs.Causes(err, errCluster)
	case protocol.IsBarredInScripts(err):
		return errs.Causes(errNoClock, err)
	case failure == protocol.Replica:
		return errs.Causes(err, errs.ErrReplica)
	case (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)) && !slices.ContainsFunc(be.Servers, (*shard).HasAnswered):
		return errs.Causes(err, errClosesConnections)
	}
	return err
}
