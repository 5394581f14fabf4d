package notify

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/lock"
)

// Managers send each other notices about held locks: that somebody waits (contended.go), and that a lock was broken
// (break.go). Each manager has its own channel for them, and a separate connection to each Source. So a manager that
// never waits hears them too, and in a cluster the connection need not follow the keys.
//
// This file decides when to listen, and to what.

// notices holds the connections and timers for notices. It is guarded by the manager's mutex.
type notices struct {
	listeners []*listener // by Source; nil: it has never listened
	chosen    bool        // a lock has had a chosen owner value
	released  time.Time   // when the last notice of a release by value came
	muted     bool        // it never subscribes
	starting  *time.Timer // runs startListeners; nil only if no lock is held, or the listeners run

	trial *time.Timer // runs trySubscribe; nil until a lock was held

	followers map[string][]*follower // by channel

	announcer  *time.Timer  // runs announce
	announceAt time.Time    // when; zero: it does not run
	contended  []*lock.Line // whose holders are to be told that somebody waits here

	watching *time.Timer // runs watchHolds; nil: there is no such connection
	watches  bool        // watchHolds is scheduled
}

// listens reports whether there is no listener to be started.
func (n *notices) listens() bool {
	for _, e := range n.listeners {
		if !e.Runs() {
			return false
		}
	}
	return n.listeners != nil || n.muted
}

// Attend is called when a lock has been acquired or extended.
func (w *Notifier) Attend(t *lock.Lease, now time.Time) {
	n := &w.notices
	if t.State() != lock.Held {
		return
	}
	w.subscribeToReleases(t)
	fresh := now.Sub(t.HeldSince()) < briefHold || n.released.After(t.ValidUntil.Add(-t.TTL)) // or the reply was slow
	if t.HasChosenValue() && !n.released.Before(t.Began) && fresh {
		w.check(t) // the notice of its release may have overtaken its grant
	}
	w.trySubscribeSoon()
	if n.starting == nil && !n.listens() {
		n.starting = w.Mu.After(briefHold, w.startListeners)
	}
	w.noteTTL(t)
	if n.listeners != nil {
		w.wrote(t, now)
		if w.mayHaveMissed(t) {
			w.CheckLater(t)
		}
	}
	w.watchSoon()
	if w.IsWatched(t.Key) {
		w.AskWhoWaits(t)
	}
}

// HoldEnded is called when a lease is no longer held, for whatever reason.
func (w *Notifier) HoldEnded(t *lock.Lease) {
	for _, e := range w.notices.listeners {
		e.unwatch(t)
	}
	w.erase(t)
}

// HadItsTurn is called when a lock that stood in line is released. In a long line, the timer that Attend has set would
// fire in vain after every turn. In a short one it serves many turns, and is left running.
func (w *Notifier) HadItsTurn(t *lock.Lease) {
	n := &w.notices
	if n.starting != nil && w.Holding() == 0 && t.HeldSince().Sub(t.Began) > briefHold/2 && n.starting.Stop() {
		n.starting = nil
	}
}

// startListeners starts to listen once a lock has been held for longer than a moment. There are no notices about shorter
// holds.
func (w *Notifier) startListeners() {
	n := &w.notices
	n.starting = nil
	if w.Closed() || n.listens() || w.Holding() == 0 {
		return
	}
	if rest := time.Until(w.HoldingSince().Add(briefHold)); rest > 0 {
		n.starting = w.Mu.After(rest, w.startListeners)
		return
	}
	w.ListenToOthers()
}

// ListenToOthers starts to listen for notices at every Source.
func (w *Notifier) ListenToOthers() {
	n := &w.notices
	if w.Closed() || n.listens() {
		return
	}
	if n.listeners == nil {
		for i := range w.sources {
			e := newListener(w, i)
			n.listeners = append(n.listeners, e)
			context.AfterFunc(w.Quit, e.Close)
		}
		if w.watchesHolds() {
			n.watches = true
			n.watching = w.Mu.After(watchAfter, w.watchHolds)
		}
	}
	for _, e := range n.listeners {
		e.requested = e.requested || !e.Runs()
		e.Start()
	}
}

// needsNotices reports whether a missed message would matter at present.
func (w *Notifier) needsNotices() bool { return w.Holding() > 0 || len(w.notices.followers) > 0 }

var _ lock.Follower = (*Notifier)(nil)

// A follower wants the messages of a channel about a key.
type follower struct {
	key  string
	news chan struct{}
}

// Follow listens to one of the library's channels, which is about the key, until stop is called. news receives a value
// after each message, and whenever one may have been missed. Follow and stop are called without the mutex.
func (w *Notifier) Follow(key, channel string) (news <-chan struct{}, stop func()) {
	w.Mu.Lock()
	defer w.Exit()
	n, f := &w.notices, &follower{key, make(chan struct{}, 1)}
	if n.followers == nil {
		n.followers = make(map[string][]*follower)
	}
	change := func(subscribe bool) {
		for _, e := range n.listeners {
			e.Change(channel, subscribe)
		}
	}
	if n.followers[channel] = append(n.followers[channel], f); len(n.followers[channel]) == 1 {
		change(true)
	} else {
		f.news <- struct{}{} // no confirmation may follow
	}
	w.ListenToOthers()
	w.probeSoon(time.Now())
	return f.news, func() {
		w.Mu.Lock()
		defer w.Exit()
		n.followers[channel] = slices.DeleteFunc(n.followers[channel], func(other *follower) bool { return other == f })
		if len(n.followers[channel]) == 0 {
			delete(n.followers, channel)
			change(false)
		}
	}
}

// wakeFollowers reports news on a channel.
func (w *Notifier) wakeFollowers(channel string) {
	for _, f := range w.notices.followers[channel] {
		select {
		case f.news <- struct{}{}:
		default:
		}
	}
}

const (
	// watchAfter is how long a lock must be held before its key is watched.
	watchAfter = time.Second

	// maxWatched is the largest number of held locks at which keys are still watched.
	maxWatched = 10_000

	// maxWatch is how many keys are subscribed to at once. The rest follows a moment later: answers to all at once would
	// fill the connection.
	maxWatch = 500
)

func (w *Notifier) watchSoon() {
	if n := &w.notices; n.watching != nil && !n.watches {
		n.watches = true
		n.watching.Reset(watchAfter)
	}
}

// watchesHolds reports whether the events of held keys are watched. In a cluster, only a key's own master publishes
// them.
func (w *Notifier) watchesHolds() bool {
	return w.Opts.Keyspace != lock.KeyspaceOff && w.sources[0].AllEvents
}

// watchHolds subscribes to the key events of long-held locks, so that a deletion by another program is noticed before
// the next renewal. This works only where events are on; they are not switched on for this purpose.
func (w *Notifier) watchHolds() {
	n, now := &w.notices, time.Now()
	n.watches = false
	if w.Closed() || w.Holding() > maxWatched {
		return
	}
	added := make([]int, len(n.listeners))
	for t := range w.AllHeld {
		if now.Sub(t.HeldSince()) < watchAfter {
			n.watches = true
			continue
		}
		for i, e := range n.listeners {
			if added[i] < maxWatch && e.watch(t) {
				added[i]++
			}
		}
	}
	if n.watches = n.watches || slices.Contains(added, maxWatch); n.watches {
		n.watching.Reset(watchAfter)
	}
}
