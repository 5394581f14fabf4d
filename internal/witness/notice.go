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

// What managers tell each other of locks that are held: that somebody waits (contended.go), and
// that one was taken away (break.go). Each manager has a channel of its own for that, over a
// connection of its own to each server that has all keys: so one that only ever holds hears it
// as well, and in a cluster it need not follow its keys.
//
// No lock depends on it. What is missed is made up for: after each subscription Redis is asked
// whether the locks that are held have their keys, and whether somebody waits.

// notices is what a manager has for that. Guarded by its mutex.
type notices struct {
	ears     []*ear      // by server; nil: it has never listened
	listens  bool        // with all of them
	probed   time.Time   // when it was last seen to that they hear
	starting *time.Timer // runs hearNotices; nil: no lock is held since, or it listens

	ringing *time.Timer  // runs ring
	ringAt  time.Time    // when; zero: it does not run
	bells   []*lock.Line // whose holders are to be told that somebody waits here

	watching *time.Timer // runs watchHolds; nil: there is no such connection
	watches  bool        // it is about to
}

// stop ends what would keep a closed manager in memory.
func (n *notices) stop() {
	for _, timer := range []*time.Timer{n.starting, n.ringing, n.watching} {
		if timer != nil {
			timer.Stop()
		}
	}
}

// Attend is called as a lock was acquired, or extended. The caller holds the mutex, as for all here that
// does not say otherwise.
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

// hearNotices has the manager listen from the first lock on that is held for longer than a
// moment: nobody has anything to say of others.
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

func (w *Witness) ListenToOthers() {
	n := &w.notices
	if w.Closed || n.listens {
		return
	}
	n.listens, n.probed = true, time.Now()
	if n.ears == nil {
		for _, s := range w.sources {
			n.ears = append(n.ears, &ear{m: w, Source: s, watched: make(map[string]*lock.Tenure)})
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
	m *Witness
	Source

	// Guarded by the manager's mutex.

	runs    bool                    // run does
	over    *redis.PubSub           // nil: there is no connection
	count   uint64                  // of what has arrived
	blind   bool                    // keyspace events may not be subscribed to over it, or have unknown names
	db      int                     // whose events they are
	watched map[string]*lock.Tenure // those whose keys' events are subscribed to, by channel
	toWatch []string                // channels that are about to be
}

// run listens until the manager is closed, which joins it, or the connection fails while no lock
// is held.
func (e *ear) run() {
	w := e.m
	pause := pipeline.MinPause
	for failures := 0; ; failures++ {
		client := pipeline.Patient(e.Client, e.ConnectWithin(failures), 0)
		if w.watchesHolds() {
			db, unknown := keyspace.DatabaseOf(w.Quit, client)
			w.Mu.Lock()
			e.db, e.blind = db, unknown != nil
			w.Mu.Unlock()
		}
		if pubsub.Hear(w.Quit, client, protocol.NoticeChannel+w.ID, 0, e.heard) {
			pause, failures = pipeline.MinPause, 0
		}
		w.Mu.Lock()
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

// probe has the connection ended over which nothing arrives any more.
func (e *ear) probe() {
	w, over, count := e.m, e.over, e.count
	if over == nil {
		return
	}
	limit := e.Way.Stretch(pubsub.PongTimeout)
	w.Mu.Later(func() {
		_ = over.Ping(pubsub.Once)
		time.AfterFunc(limit, func() {
			w.Mu.Lock()
			deaf := e.over == over && e.count == count
			w.Mu.Unlock()
			if deaf {
				_ = over.Close() // run notices, and listens anew
			}
		})
	})
}

// heard takes in what arrives. The caller does not hold the mutex.
func (e *ear) heard(over *redis.PubSub, message any) {
	w := e.m
	w.Mu.Lock()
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

// mayNotHear takes in that the user may not subscribe to the manager's channel.
func (e *ear) mayNotHear(err error) {
	w := e.m
	if w.IsNews(protocol.NoticeChannel) {
		w.Mu.Later(func() {
			w.Log.Info("redislock: holders hear late of who breaks their locks, and nothing of who waits", "error", err)
		})
	}
}

// makeUpForSilence asks for what may have been told before anybody listened.
func (w *Witness) makeUpForSilence() {
	w.watchSoon()
	for t := range w.AllHeld {
		w.check(t)
		if w.IsWatched(t.Key) {
			w.AskWhoWaits(t)
		}
	}
}

// check finds out whether a lock that is held has its key still.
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
	// watchAfter is how long a lock has been held whose key's events are subscribed to.
	watchAfter = time.Second

	// maxWatched is how many locks may be held for that.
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

// watchesHolds reports whether the events of keys that are held are listened to. In a cluster they are told by a
// key's own master alone.
func (w *Witness) watchesHolds() bool {
	return w.Opts.Keyspace != lock.KeyspaceOff && w.sources[0].AllEvents
}

// watchHolds subscribes to the events of the keys of locks that have been held for long. So a
// deletion by another program is noticed before the next renewal, where events are on: nobody
// switches them on for that.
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

// watch has the events of a lock's key subscribed to with the next command.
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
		e.m.Mu.Later(func() { _ = over.Subscribe(pubsub.Once, channels...) }) // without success: run notices
	}
}

// event takes in what happens to the key of a lock, or to one that was. Its own release is the last event
// that it needs.
func (e *ear) event(t *lock.Tenure, event *redis.Message) {
	w := e.m
	if t.State() != lock.Held {
		delete(e.watched, event.Channel)
		over := e.over
		w.Mu.Later(func() { _ = over.Unsubscribe(pubsub.Once, event.Channel) })
		return
	}
	if !keyspace.Freeing[event.Payload] {
		return
	}
	for other := range w.AllHeld {
		if other.Key == t.Key {
			w.check(other)
		}
	}
}
