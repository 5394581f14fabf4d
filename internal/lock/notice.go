package lock

import (
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/inspect"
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

	wanted  map[string][]*Lock // by key: those that are to know when somebody waits
	ringing *time.Timer        // runs ring
	ringAt  time.Time          // when; zero: it does not run
	bells   []*line            // whose holders are to be told that somebody waits here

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

// attend is called as a lock was acquired, or extended. The caller holds m.mu, as for all here that
// does not say otherwise.
func (m *Manager) attend(l *Lock, now time.Time) {
	n := &m.notices
	if l.state != held {
		return
	}
	switch {
	case !n.listens && n.starting == nil:
		n.starting = time.AfterFunc(quiet, m.hearNotices)
	case n.listens && now.Sub(n.probed) > probeAfter:
		n.probed = now
		for _, e := range n.ears {
			e.probe()
		}
	}
	m.watchSoon()
	if len(n.wanted) > 0 && n.wanted[l.key] != nil {
		m.askWhoWaits(l)
	}
}

// hearNotices has the manager listen from the first lock on that is held for longer than a
// moment: nobody has anything to say of others.
func (m *Manager) hearNotices() {
	m.mu.Lock()
	defer m.exit()
	n := &m.notices
	n.starting = nil
	if m.closed || n.listens || m.holds.count() == 0 {
		return
	}
	if first := m.holds.recent.first; len(m.holds.due) == 0 {
		if rest := time.Until(first.heldSince().Add(quiet)); rest > 0 {
			n.starting = time.AfterFunc(rest, m.hearNotices)
			return
		}
	}
	m.listenToOthers()
}

// spareTimer is called as a lock is released. Where turns are far apart, as in a long line, hearNotices would run after each,
// and wake a thread to find that nothing is held. Where they are not, it is cheaper to let it run.
func (m *Manager) spareTimer(l *Lock) {
	if n := &m.notices; n.starting != nil && l.waited > quiet/4 && m.holds.count() == 0 && n.starting.Stop() {
		n.starting = nil
	}
}

// heldSince returns when a lock that is held was acquired.
func (l *Lock) heldSince() time.Time { return l.began.Add(l.waited) }

func (m *Manager) listenToOthers() {
	n := &m.notices
	if m.closed || n.listens {
		return
	}
	n.listens, n.probed = true, time.Now()
	if n.ears == nil {
		for i, client := range m.keeper.clients() {
			n.ears = append(n.ears, &ear{m: m, client: client, s: m.shards[i], watched: make(map[string]*Lock)})
		}
	}
	for _, e := range n.ears {
		if !e.runs {
			e.runs = true
			m.listening.Go(e.run)
		}
	}
	if n.watching == nil && m.watchesHolds() {
		n.watches = true
		n.watching = time.AfterFunc(watchAfter, m.watchHolds)
	}
}

// An ear is the connection to one server on which a manager hears what concerns its locks.
type ear struct {
	m      *Manager
	client redis.UniversalClient
	s      *shard // of the server; of a cluster the first

	// Guarded by the manager's mutex.

	runs    bool             // run does
	over    *redis.PubSub    // nil: there is no connection
	count   uint64           // of what has arrived
	blind   bool             // keyspace events may not be subscribed to over it, or have unknown names
	db      int              // whose events they are
	watched map[string]*Lock // those whose keys' events are subscribed to, by channel
	toWatch []string         // channels that are about to be
}

// run listens until the manager is closed, which joins it, or the connection fails while no lock
// is held.
func (e *ear) run() {
	m := e.m
	pause := minPause
	for failures := 0; ; failures++ {
		client := pipeline.Patient(e.client, e.s.events.ConnectWithin(failures), 0)
		if m.watchesHolds() {
			db, unknown := databaseOf(m.quit, client)
			m.mu.Lock()
			e.db, e.blind = db, unknown != nil
			m.mu.Unlock()
		}
		if pubsub.Hear(m.quit, client, protocol.NoticeChannel+m.id, 0, e.heard) {
			pause, failures = minPause, 0
		}
		m.mu.Lock()
		e.over, e.blind = nil, false
		clear(e.watched)
		if m.closed || m.ended != nil || m.holds.count() == 0 {
			e.runs, m.notices.listens = false, false
			m.exit()
			return
		}
		m.exit()
		select {
		case <-time.After(pause):
		case <-m.quit.Done():
			return
		}
		pause = nextPause(pause)
	}
}

// probe has the connection ended over which nothing arrives any more.
func (e *ear) probe() {
	m, over, count := e.m, e.over, e.count
	if over == nil {
		return
	}
	limit := e.s.Way().Stretch(pubsub.PongTimeout)
	m.mu.Later(func() {
		_ = over.Ping(pubsub.Once)
		time.AfterFunc(limit, func() {
			m.mu.Lock()
			deaf := e.over == over && e.count == count
			m.mu.Unlock()
			if deaf {
				_ = over.Close() // run notices, and listens anew
			}
		})
	})
}

// heard takes in what arrives. The caller does not hold m.mu.
func (e *ear) heard(over *redis.PubSub, message any) {
	m := e.m
	m.mu.Lock()
	defer m.exit()
	e.count++
	if m.closed {
		return
	}
	switch message := message.(type) {
	case *redis.Subscription:
		switch l := e.watched[message.Channel]; {
		case message.Kind != "subscribe":
		case message.Channel == protocol.NoticeChannel+m.id:
			e.over = over
			m.makeUpForSilence()
		case l != nil && l.state == held:
			m.check(l) // the key may have gone before its events were heard
		}
	case error:
		e.blind = true
		if e.over == nil {
			e.mayNotHear(message)
		}
	case *redis.Message:
		if l := e.watched[message.Channel]; l != nil {
			e.event(l, message)
			return
		}
		switch notice := protocol.DecodeNotice(message.Payload).(type) {
		case protocol.Wanted:
			m.keeper.wantedBy(notice)
		case protocol.Broken:
			m.wasBroken(notice)
		case protocol.Chase:
			m.chased(notice)
		case protocol.Suspect:
			m.suspected(notice.Wait)
		}
	}
}

// mayNotHear takes in that the user may not subscribe to the manager's channel.
func (e *ear) mayNotHear(err error) {
	m := e.m
	if !m.noted[protocol.NoticeChannel] {
		m.noted[protocol.NoticeChannel] = true
		m.mu.Later(func() {
			m.log.Info("redislock: holders hear late of who breaks their locks, and nothing of who waits", "error", err)
		})
	}
}

// makeUpForSilence asks for what may have been told before anybody listened.
func (m *Manager) makeUpForSilence() {
	m.watchSoon()
	for l := range m.holds.all {
		m.check(l)
		if m.notices.wanted[l.key] != nil {
			m.askWhoWaits(l)
		}
	}
}

// all yields the locks that are held, which may end meanwhile.
func (h *holds) all(yield func(*Lock) bool) {
	locks := make([]*Lock, 0, h.count())
	for l := h.recent.first; l != nil; l = l.next {
		locks = append(locks, l)
	}
	for _, due := range h.due {
		locks = append(locks, due.lock)
	}
	for _, l := range locks {
		if l.state == held && !yield(l) {
			return
		}
	}
}

// check finds out whether a lock that is held has its key still.
func (m *Manager) check(l *Lock) {
	member := ""
	if l.isShared() {
		member = fmt.Sprint(l.options.Share.weight, ":", l.value)
	}
	sent, value := time.Now(), l.value
	runners := m.desk.Runners()
	missing, loss := 0, any(nil)
	for _, r := range runners {
		e := inspect.Call("check.lua", []any{l.key, protocol.KeysOf(l.key).Sharers, protocol.BrokenOf(l.key)}, value, member)
		e.Done = func(reply any, err error) {
			if err != nil || reply == int64(1) {
				return
			}
			if text, ok := reply.(string); ok {
				loss = protocol.DecodeNotice(text)
			}
			missing++
			if missing != len(runners)/2+1 || l.state != held || l.value != value || l.isVoid(sent) {
				return
			}
			if b, ok := loss.(protocol.Broken); ok && b.Value == value {
				m.wasBroken(b)
			} else {
				m.lose(l, errTakenAway)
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

func (m *Manager) watchSoon() {
	if n := &m.notices; n.watching != nil && !n.watches {
		n.watches = true
		n.watching.Reset(watchAfter)
	}
}

// watchesHolds reports whether the events of keys that are held are listened to. In a cluster they are told by a
// key's own master alone.
func (m *Manager) watchesHolds() bool {
	return m.opts.Keyspace != KeyspaceOff && !m.topology.sharded()
}

// watchHolds subscribes to the events of the keys of locks that have been held for long. So a
// deletion by another program is noticed before the next renewal, where events are on: nobody
// switches them on for that.
func (m *Manager) watchHolds() {
	m.mu.Lock()
	defer m.exit()
	n, now := &m.notices, time.Now()
	n.watches = false
	if m.closed || m.holds.count() > maxWatched {
		return
	}
	for l := range m.holds.all {
		if now.Sub(l.heldSince()) < watchAfter {
			n.watches = true
			continue
		}
		for _, e := range n.ears {
			e.watch(l)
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
func (e *ear) watch(l *Lock) {
	channel := protocol.KeyspaceChannel(e.db, l.key)
	if before := e.watched[channel]; e.over == nil || e.blind || len(e.toWatch) == maxWatch || before != nil && before.state == held {
		return
	}
	e.watched[channel] = l
	e.toWatch = append(e.toWatch, channel)
}

func (e *ear) subscribe() {
	channels, over := e.toWatch, e.over
	if e.toWatch = nil; len(channels) > 0 {
		e.m.mu.Later(func() { _ = over.Subscribe(pubsub.Once, channels...) }) // without success: run notices
	}
}

// event takes in what happens to the key of a lock, or to one that was. Its own release is the last event
// that it needs.
func (e *ear) event(l *Lock, event *redis.Message) {
	m := e.m
	if l.state != held {
		delete(e.watched, event.Channel)
		over := e.over
		m.mu.Later(func() { _ = over.Unsubscribe(pubsub.Once, event.Channel) })
		return
	}
	if !freeing[event.Payload] {
		return
	}
	for other := range m.holds.all {
		if other.key == l.key {
			m.check(other)
		}
	}
}
