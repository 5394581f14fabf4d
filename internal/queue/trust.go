package queue

import (
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// A subscription that was made, and whose server answers every ping, may be of no
// use: the keys can have moved to another server since, by a failover, behind one
// address or by a proxy, while the old one lives on. It has become a replica then,
// and delivers what the new master publishes, although that counts nobody who listens.
// So a grant says that the key was given to a waiter, and does not say when, by the
// clock that is known here.
//
// Invariant: a grant is believed only if, since the subscription was made and since
// anything happened that may have to do with another server, the server that takes
// the writes has said that it hears this manager. Any other grant is confirmed by
// asking. Whether it is believed or not, nobody else was told the same token.

// trust is what is known of a slot's grant channel. Guarded by the manager's mutex.
type trust struct {
	heard   bool      // the server said so, and nothing has happened since
	at      time.Time // when it was last asked
	epoch   uint32    // how often that has ended: times of its clock from before are of another
	probing bool      // a probe is under way
	refused bool      // the last probe was
	deaf    int       // subscriptions in a row that it did not hear
	told    bool      // the log has been

	doubted time.Time // the answers to what was sent before count for nothing here
}

const (
	// probeAfter is how often a subscription that somebody needs is probed.
	probeAfter = 10 * time.Second

	// maxDeaf is how many subscriptions in a row may turn out not to be heard before
	// it is said aloud, and the lines are looked after by the clock.
	maxDeaf = 2
)

// doubt has every grant confirmed until the server has said once more that it hears
// this manager. The caller holds the mutex, as for all here.
//
// What is still on its way may be the answer of the server of before. It tells neither
// that the manager is heard nor what the clock shows.
func (s *shard) doubt() {
	s.ForgetClock()
	s.doubtGrants()
}

// doubtGrants is the part of doubt that concerns the slots.
func (s *shard) doubtGrants() {
	for _, sl := range s.events.slots {
		sl.doubt()
	}
	s.events.doubted = true
}

// mayHaveMoved has grants doubted after a failure that may come of a move of the keys
// to another server.
func (s *shard) mayHaveMoved(o *op, err error) {
	switch {
	case protocol.Classify(err) == protocol.Elsewhere:
		o.slot().doubt()
		s.events.doubted = true
	case server.MayBeReplaced(err):
		s.doubt()
	}
}

// observe takes in a reading of the server's clock.
func (s *shard) observe(sent, received time.Time, server time.Duration) {
	if s.ReadClock(sent, received, server) {
		s.doubtGrants()
	}
}

func (sl *slot) doubt() {
	sl.trust.heard, sl.trust.doubted = false, time.Now()
	sl.trust.epoch++
}

// wasSeen notes when, by the server's clock, the lock stood in the line.
func (t *ticket) wasSeen(sent time.Time, server time.Duration) {
	if trust := &t.line.slot.trust; !sent.Before(trust.doubted) {
		t.asOf, t.epoch = server, trust.epoch
	}
}

var opProbe kind = &probes{} // probe.lua

type probes struct{}

func (*probes) room(*op) int { return 8 }

func (*probes) command(o *op, args []any, _ any, have *protocol.Loaded) []any {
	return protocol.Probe{Key: o.about.probe, Channel: o.about.channel, Sharded: o.about.sharded}.Append(args, have)
}

func (*probes) tryAgain(_ *Keeper, o *op, _ error, _ time.Time) bool {
	return o.Attempts < server.MaxAttempts
}

func (*probes) complete(k *Keeper, o *op, s *shard, err error, now time.Time) {
	k.probed(o, s, err, now)
}

// probe asks the server of a slot whether it hears this manager.
func (k *Keeper) probe(sl *slot) {
	if !sl.trust.probing && sl.ready && !k.Closed && k.Ended == nil {
		sl.trust.probing = true
		k.submit(&op{kind: opProbe, about: sl})
	}
}

// probeAll probes all slots that are to be: whose grants are in doubt, or were last
// confirmed long ago while somebody waits for one.
func (e *events) probeAll(now time.Time) {
	e.doubted = false
	for _, sl := range e.slots {
		t := &sl.trust
		switch rest := now.Sub(t.at); {
		case t.heard && (rest < probeAfter || !sl.wanted()):
		case !t.heard && (t.refused && rest < time.Second || t.deaf >= maxDeaf && rest < probeAfter):
			e.doubted = true
		default:
			e.s.m.probe(sl)
		}
	}
}

// probed takes in the answer of probe.lua.
//
// Invariant: heard means that one server, the one by whose clock grants are dated, has
// said so since the last doubt.
func (k *Keeper) probed(o *op, s *shard, err error, now time.Time) {
	sl := o.about
	t := &sl.trust
	t.probing, t.refused, t.at = false, err != nil, o.Sent
	var receivers int64
	var server time.Duration
	if err == nil {
		receivers, server, err = protocol.DecodeProbe(o.Cmd.Val())
	}
	if err == nil && !o.follow {
		s.observe(o.Sent, now, server) // which may find that it is another one's
	}
	switch {
	case sl.at == nil || !sl.ready:
	case err != nil:
		sl.at.events.doubted = true // asked again with the next answer
	case o.Sent.Before(sl.readyAt), o.Sent.Before(t.doubted):
		k.probe(sl) // it was about the subscription before, or the server
	case o.follow:
		// Answered by a server that the slot is on its way to, or has come to: the
		// topology is looked at for that, and the subscription moves.
	case receivers > 0:
		if t.deaf >= maxDeaf {
			k.Warn("Redis hears this manager again")
		}
		t.heard, t.deaf = true, 0
	case receivers < 0:
		// Grants are confirmed one by one, which is safe.
		if !t.told {
			t.told = true
			k.Warn("the user lacks the right +pubsub|numsub, in a cluster +pubsub|shardnumsub: " +
				"each lock that is handed over costs a round trip more, and waiters that died cost their TTL")
		}
	default:
		t.deaf++
		k.deafened(sl)
	}
}

// deafened has a slot's channel subscribed to anew that the server does not hear. If
// that does not help, as where a proxy leads subscriptions elsewhere, it is tried
// again now and then, and lookBy has the lines looked after by the clock.
func (k *Keeper) deafened(sl *slot) {
	if sl.trust.deaf == maxDeaf {
		k.LogLater(slog.LevelError, "Redis does not hear this manager, although it is subscribed: waiters of other processes pass its own. "+
			"Is there a proxy, or a client that subscribes at a replica?", nil)
	}
	k.topology.unheard(k, sl)
}

// isOf tells whether a time of the server's clock can be compared with that at which
// the lock was last seen waiting, or of one that was not seen yet, whether all that it sent
// went to the server of now.
func (t *ticket) isOf(sl *slot) bool {
	return t.epoch == sl.trust.epoch || t.asOf == 0 && t.Began.After(sl.trust.doubted)
}
