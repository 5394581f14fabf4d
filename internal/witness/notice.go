package witness

import (
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/fault"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/keyspace"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
)

// Managers send each other notices about held locks: that somebody waits (contended.go), and that a lock was broken
// (break.go). Each manager has its own channel for them, and a separate connection to each Source. So a manager that
// never waits hears them too, and in a cluster the connection need not follow the keys.
//
// No lock depends on a notice. To make up for missed ones, the witness asks Redis after each subscription whether the
// held locks still have their keys, and whether somebody waits.

// notices holds the connections and timers for notices. It is guarded by the manager's mutex.
type notices struct {
	ears     []*ear      // by server; nil: it has never listened
	listens  bool        // all ears listen
	probed   time.Time   // when the ears were last probed
	starting *time.Timer // runs hearNotices; nil only if no lock is held, or the ears listen

	ringing *time.Timer  // runs ring
	ringAt  time.Time    // when; zero: it does not run
	bells   []*lock.Line // whose holders are to be told that somebody waits here

	watching *time.Timer // runs watchHolds; nil: there is no such connection
	watches  bool        // watchHolds is scheduled
}

// stop ends what would keep a closed manager in memory.
func (n *notices) stop() {
	for _, timer := range []*time.Timer{n.starting, n.ringing, n.watching} {
		if timer != nil {
			timer.Stop()
		}
	}
}

// Attend is called when a lock has been acquired or extended.
func (w *Witness) Attend(t *lock.Tenure, now time.Time) {
	n := &w.notices
	if t.State() != lock.Held {
		return
	}
	switch {
	case !n.listens && n.starting == nil:
		n.starting = time.AfterFunc(quiet, w.hearNotices)
	case n.listens && now.Sub(n.probed) > probeAfter:
		n.probed = now
		for _, e := range n.ears {
			e.probe()
		}
	}
	w.watchSoon()
	if w.IsWatched(t.Key) {
		w.AskWhoWaits(t)
	}
}

// HadItsTurn is called when a lock that stood in line is released. In a long line, the timer that Attend has set would
// fire in vain after every turn. In a short one it serves many turns, and is left running.
func (w *Witness) HadItsTurn(t *lock.Tenure) {
	n := &w.notices
	if n.starting != nil && w.Holding() == 0 && t.HeldSince().Sub(t.Began) > quiet/2 && n.starting.Stop() {
		n.starting = nil
	}
}

// hearNotices starts to listen once a lock has been held for longer than a moment. There are no notices about shorter
// holds.
func (w *Witness) hearNotices() {
	w.Mu.Lock()
	defer w.Exit()
	n := &w.notices
	n.starting = nil
	if w.Closed || n.listens || w.Holding() == 0 {
		return
	}
	if rest := time.Until(w.HoldingSince().Add(quiet)); rest > 0 {
		n.starting = time.AfterFunc(rest, w.hearNotices)
		return
	}
	w.ListenToOthers()
}

// ListenToOthers starts to listen for notices at every Source.
func (w *Witness) ListenToOthers() {
	n := &w.notices
	if w.Closed || n.listens {
		return
	}
	n.listens, n.probed = true, time.Now()
	if n.ears == nil {
		for _, s := range w.sources {
			n.ears = append(n.ears, &ear{witness: w, Source: s, watched: make(map[string]*lock.Tenure)})
		}
	}
	for _, e := range n.ears {
		if !e.runs {
			e.runs = true
			w.Running.Go(e.run)
		}
	}
	if n.watching == nil && w.watchesHolds() {
		n.watches = true
		n.watching = time.AfterFunc(watchAfter, w.watchHolds)
	}
}

// An ear is the connection to one server on which a manager hears what concerns its locks.
type ear struct {
	witness *Witness
	Source

	// Guarded by the manager's mutex.

	runs    bool                    // run is active
	over    *redis.PubSub           // nil: there is no connection
	count   uint64                  // how many messages have arrived
	blind   bool                    // keyspace events may not be subscribed to over it, or have unknown names
	db      int                     // the database that the events belong to
	watched map[string]*lock.Tenure // those whose keys' events are subscribed to, by channel
	toWatch []string                // channels that are about to be subscribed to
}

// run listens until the manager is closed, which joins it, or the connection fails while no lock
// is held.
func (e *ear) run() {
	w := e.witness
	pause := pipeline.MinPause
	for failures := 0; ; failures++ {
		client := pipeline.Patient(e.Client, e.ConnectWithin(failures), 0)
		if w.watchesHolds() {
			db, unknown := keyspace.DatabaseOf(w.Quit, client)
			w.Mu.LockFirst()
			e.db, e.blind = db, unknown != nil
			w.Mu.Unlock()
		}
		if pubsub.Hear(w.Quit, client, protocol.NoticeChannel+w.ID, 0, e.heard) {
			pause, failures = pipeline.MinPause, 0
		}
		w.Mu.LockFirst()
		e.over, e.blind = nil, false
		clear(e.watched)
		if w.Closed || w.Ended != nil || w.Holding() == 0 {
			e.runs, w.notices.listens = false, false
			w.Exit()
			return
		}
		w.Exit()
		select {
		case <-time.After(pause):
		case <-w.Quit.Done():
			return
		}
		pause = pipeline.NextPause(pause)
	}
}

// probe closes the connection if nothing arrives over it any more.
func (e *ear) probe() {
	w, over, count := e.witness, e.over, e.count
	if over == nil {
		return
	}
	limit := e.Way.Stretch(pubsub.PongTimeout)
	w.Mu.Later(func() {
		_ = over.Ping(pubsub.Once)
		time.AfterFunc(limit, func() {
			w.Mu.LockFirst()
			deaf := e.over == over && e.count == count
			w.Mu.Unlock()
			if deaf {
				_ = over.Close() // run notices, and listens anew
			}
		})
	})
}

// heard handles what arrives. The caller does not hold the mutex.
func (e *ear) heard(over *redis.PubSub, message any) {
	w := e.witness
	w.Mu.LockFirst()
	defer w.Exit()
	e.count++
	if w.Closed {
		return
	}
	switch message := message.(type) {
	case *redis.Subscription:
		switch t := e.watched[message.Channel]; {
		case message.Kind != "subscribe":
		case message.Channel == protocol.NoticeChannel+w.ID:
			e.over = over
			w.makeUpForSilence()
		case t != nil && t.State() == lock.Held:
			w.check(t) // the key may have gone before its events were heard
		}
	case error:
		e.blind = true
		if e.over == nil {
			e.mayNotHear(message)
		}
	case *redis.Message:
		if t := e.watched[message.Channel]; t != nil {
			e.event(t, message)
			return
		}
		switch notice := protocol.DecodeNotice(message.Payload).(type) {
		case protocol.Wanted:
			w.keeper.WantedBy(notice)
		case protocol.Broken:
			w.wasBroken(notice)
		case protocol.Chase:
			w.chased(notice)
		case protocol.Suspect:
			w.suspected(notice.Wait)
		}
	}
}

// mayNotHear records that the user may not subscribe to the manager's channel.
func (e *ear) mayNotHear(err error) {
	w := e.witness
	if w.IsNews(protocol.NoticeChannel) {
		w.Mu.Later(func() {
			w.Log.Info("redislock: holders hear late of who breaks their locks, and nothing of who waits", "error", err)
		})
	}
}

// makeUpForSilence asks Redis for the news that may have been missed while nobody listened.
func (w *Witness) makeUpForSilence() {
	w.watchSoon()
	for t := range w.AllHeld {
		w.check(t)
		if w.IsWatched(t.Key) {
			w.AskWhoWaits(t)
		}
	}
}

// check finds out whether a held lock still has its key.
func (w *Witness) check(t *lock.Tenure) {
	member := ""
	if t.IsShared() {
		member = fmt.Sprint(t.Options.Share.Weight, ":", t.Value)
	}
	sent, value := time.Now(), t.Value
	runners := w.Desk.Runners()
	missing, loss := 0, any(nil)
	for _, r := range runners {
		e := inspect.Call("check.lua", []any{t.Key, protocol.KeysOf(t.Key).Sharers, protocol.BrokenOf(t.Key)}, value, member)
		e.Done = func(reply any, err error) {
			if err != nil || reply == int64(1) {
				return
			}
			if text, ok := reply.(string); ok {
				loss = protocol.DecodeNotice(text)
			}
			missing++
			if missing != len(runners)/2+1 || t.State() != lock.Held || t.Value != value || t.IsVoid(sent) {
				return
			}
			if b, ok := loss.(protocol.Broken); ok && b.Value == value {
				w.wasBroken(b)
			} else {
				t.Lose(fault.ErrTakenAway)
			}
		}
		r.Send(e)
	}
}

const (
	// watchAfter is how long a lock must be held before its key is watched.
	watchAfter = time.Second

	// maxWatched is the largest number of held locks at which keys are still watched.
	maxWatched = 10_000

	// maxWatch is how many keys one command subscribes to. The rest follows a moment later: answers to all at
	// once would fill the connection.
	maxWatch = 500
)

func (w *Witness) watchSoon() {
	if n := &w.notices; n.watching != nil && !n.watches {
		n.watches = true
		n.watching.Reset(watchAfter)
	}
}

// watchesHolds reports whether the events of held keys are watched. In a cluster, only a key's own master publishes
// them.
func (w *Witness) watchesHolds() bool {
	return w.Opts.Keyspace != lock.KeyspaceOff && w.sources[0].AllEvents
}

// watchHolds subscribes to the key events of long-held locks, so that a deletion by another program is noticed before
// the next renewal. This works only where events are on; they are not switched on for this purpose.
func (w *Witness) watchHolds() {
	w.Mu.Lock()
	defer w.Exit()
	n, now := &w.notices, time.Now()
	n.watches = false
	if w.Closed || w.Holding() > maxWatched {
		return
	}
	for t := range w.AllHeld {
		if now.Sub(t.HeldSince()) < watchAfter {
			n.watches = true
			continue
		}
		for _, e := range n.ears {
			e.watch(t)
		}
	}
	for _, e := range n.ears {
		n.watches = n.watches || len(e.toWatch) == maxWatch
		e.subscribe()
	}
	if n.watches {
		n.watching.Reset(watchAfter)
	}
}

// watch adds a lock's key to the next subscribe command.
func (e *ear) watch(t *lock.Tenure) {
	channel := protocol.KeyspaceChannel(e.db, t.Key)
	if before := e.watched[channel]; e.over == nil || e.blind || len(e.toWatch) == maxWatch || before != nil && before.State() == lock.Held {
		return
	}
	e.watched[channel] = t
	e.toWatch = append(e.toWatch, channel)
}

func (e *ear) subscribe() {
	channels, over := e.toWatch, e.over
	if e.toWatch = nil; len(channels) > 0 {
		e.witness.Mu.Later(func() { _ = over.Subscribe(pubsub.Once, channels...) }) // run notices a failure
	}
}

// event handles an event on the key of a current or former lock. The lock's own release is the last event that it
// needs.
func (e *ear) event(t *lock.Tenure, event *redis.Message) {
	w := e.witness
	if t.State() != lock.Held {
		delete(e.watched, event.Channel)
		over := e.over
		w.Mu.Later(func() { _ = over.Unsubscribe(pubsub.Once, event.Channel) })
		return
	}
	if !keyspace.Freeing[event.Payload] {
		return
	}
	for holder := range w.HeldOn(t.Key) {
		w.check(holder)
	}
}
