package notify

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/keyspace"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
)

// A listener is the subscription to one Source on which a manager hears what concerns its locks: its own channel, the
// channels that are followed, and the events of held keys. It runs until the manager is closed, or until its connection
// fails while nothing needs it. It implements pubsub.User, and is guarded by the manager's mutex.
type listener struct {
	keyspace.Events[*lock.Lease]
	notifier *Notifier
	source   int    // in notifier.sources
	channel  string // the manager's own

	requested bool // one attempt to connect is wanted, whether or not a lock is held
	ready     bool // the manager's channel is confirmed
	failed    bool // a connection, or an attempt to make one, has failed
	probe     probe
}

func newListener(w *Notifier, source int) *listener {
	e, s := &listener{notifier: w, source: source, channel: protocol.NoticeChannel + w.ID}, w.sources[source]
	e.Init(keyspace.Settings{Base: &w.Base, AsFound: true}, pubsub.Options{
		RTT: s.RTT, Client: s.Client, First: protocol.Reserved, Needed: true, Quiet: true,
		Down: func(cause error, lasted time.Duration) {
			if w.Opts.Poll > 0 || w.lacksSubscribe(cause) {
				return // a polling manager expects that
			}
			w.Alert(slog.LevelWarn, "", "cannot subscribe to notices: "+withoutNotices,
				append(e.name(), "cause", cause, "for", lasted.Round(100*time.Millisecond))...)
		},
	}, e)
	return e
}

const withoutNotices = "holders hear late of who breaks their locks, and nothing of who waits"

// name returns the log attributes that tell the nodes of a quorum apart.
func (e *listener) name() []any {
	if len(e.notifier.sources) == 1 {
		return nil
	}
	return []any{"node", e.source + 1}
}

// IsUnused reports whether a new connection would be in vain.
func (e *listener) IsUnused() bool { return !e.requested && !e.notifier.needsNotices() }

// HasEnded reports whether the client was closed.
func (e *listener) HasEnded() bool { return e.notifier.Ended != nil }

// Channels returns the manager's channel and those that are followed. Keys are watched anew for each connection.
func (e *listener) Channels() (first, others []string) {
	first = []string{e.channel}
	if e.notifier.notices.chosen {
		first = append(first, protocol.ChosenChannel)
	}
	return slices.AppendSeq(first, maps.Keys(e.notifier.notices.followers)), nil
}

// LeaveUnneeded and the next three methods do nothing: the channels are not sharded, and probes replace pings.
func (e *listener) LeaveUnneeded()  {}
func (e *listener) Left(string)     {}
func (e *listener) Misplaced(error) {}
func (e *listener) Silent()         {}

// Interrupted handles the failure of the connection.
func (e *listener) Interrupted(error, bool) {
	w := e.notifier
	if e.ready {
		w.backend.MayHaveRestarted(e.source)
	}
	e.requested, e.ready, e.failed = false, false, true
	e.probe.awaited = 0
	e.Reset()
	e.DropWatches()
	if cluster, ok := w.sources[e.source].Client.(interface{ ReloadState(context.Context) }); ok && !w.Closed() && w.needsNotices() {
		w.Mu.Later(func() { cluster.ReloadState(context.Background()) }) // the node may have left the cluster
	}
}

// Postponed asks again for the channels that may have been refused.
func (e *listener) Postponed(conn *redis.PubSub) {
	w := e.notifier
	if e.IsCurrent(conn) {
		for channel := range w.notices.followers {
			e.Change(channel, true)
		}
		e.WatchAgain()
	}
}

// Opened makes up for what a channel may have carried before it was subscribed to. It is called without the mutex.
func (e *listener) Opened(channel string) error {
	w := e.notifier
	w.Mu.LockFirst()
	defer w.Exit()
	switch t := e.Watched[channel]; {
	case w.Closed():
	case channel == e.channel:
		e.ready = true
		e.beginProbing(time.Now())
		w.catchUpAll()
		if e.failed {
			w.backend.MayHaveRestarted(e.source)
		}
	case channel == protocol.ChosenChannel:
		for t := range w.AllHeld {
			if t.HasChosenValue() {
				w.check(t)
			}
		}
	case t == nil:
		w.wakeFollowers(channel)
	default:
		w.check(t) // the key may have gone before its events were heard
	}
	return nil
}

// Heard handles a message. It is called without the mutex.
func (e *listener) Heard(channel, message string) {
	w := e.notifier
	w.Mu.LockFirst()
	defer w.Exit()
	switch t := e.Watched[channel]; {
	case w.Closed():
	case t != nil:
		if keyspace.Freeing[message] {
			for holder := range w.HeldOn(t.Key) {
				w.check(holder)
			}
		}
	case channel != e.channel && channel != protocol.ChosenChannel:
		w.wakeFollowers(channel)
	default:
		switch notice := protocol.DecodeNotice(message).(type) {
		case protocol.Wanted:
			w.backend.WantedBy(notice)
		case protocol.Broken:
			w.wasBroken(notice)
		case protocol.Released:
			w.wasReleased(notice)
		case protocol.Chase:
			w.chased(notice)
		case protocol.Suspect:
			w.suspected(notice.Wait)
		case protocol.Echo:
			e.echoed(notice)
		}
	}
}

// watch subscribes to the events of a lock's key, and reports whether that was possible and necessary.
func (e *listener) watch(t *lock.Lease) bool {
	if !e.ready || e.IsRefused() || e.Watched[e.Channel(t.Key)] != nil {
		return false
	}
	e.Watch(t.Key, t)
	return true
}

// unwatch ends the watch of a lease that is no longer held, if it has one. Other holders of the key get their own.
func (e *listener) unwatch(t *lock.Lease) {
	if len(e.Watched) > 0 && time.Since(t.HeldSince()) >= watchAfter && e.Watched[e.Channel(t.Key)] == t {
		e.Unwatch(t.Key)
		e.notifier.watchSoon()
	}
}
