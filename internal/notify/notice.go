package notify

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/lock"
)

// Managers send each other notices about held locks: that somebody waits (contended.go), and that a lock was broken
// (break.go). Each manager has its own channel for notices, and a separate connection to each Source. So a manager that
// never waits receives notices too, and in a cluster the connection need not follow the keys.
//
// This file decides when to subscribe, and to which channels.

// notices holds the connections and timers for notices. It is guarded by the manager's mutex.
type notices struct {
	listeners       []*listener // by Source; nil until the first subscription
	hasChosenValues bool        // some caller has chosen its own owner value
	lastReleaseAt   time.Time   // when the last notice of a release by value came
	muted           bool        // the notifier never subscribes

	followers map[string][]*follower // by channel
	contended []*lock.Line           // lines whose holders are to be notified of local waiters

	startTimer         base.Timer  // runs startListeners; armed while a lock is held, unless the listeners run
	announceTimer      base.Timer  // runs announce
	watchTimer         base.Timer  // runs watchHolds
	subscribeTestTimer *time.Timer // runs testSubscribe; nil until a lock was held
}

// allRunning reports whether no listener needs to be started.
func (n *notices) allRunning() bool {
	for _, lis := range n.listeners {
		if !lis.IsRunning() {
			return false
		}
	}
	return n.listeners != nil || n.muted
}

// TrackHold schedules the subscriptions, probes and checks for a lock that has just been acquired or extended.
func (nt *Notifier) TrackHold(l *lock.Lease, now time.Time) {
	n := &nt.notices
	if l.State() != lock.Held {
		return
	}
	nt.subscribeToReleases(l)
	fresh := now.Sub(l.HeldSince()) < noticeDelay || n.lastReleaseAt.After(l.ValidUntil.Add(-l.TTL)) // or its reply was slow
	if l.HasChosenValue() && !n.lastReleaseAt.Before(l.Began) && fresh {
		nt.CheckOwnership(l, nil) // the release notice may have arrived before the lock's grant
	}
	nt.scheduleSubscribeTest()
	if !n.allRunning() {
		n.startTimer.Arm(noticeDelay)
	}
	nt.recordTTL(l)
	nt.recordLeader(l)
	if n.listeners != nil {
		nt.recordWrite(l, now)
		if nt.mayHaveMissedBreak(l) {
			nt.CheckLater(l)
		}
	}
	nt.scheduleWatch()
	if nt.IsWatched(l.Key) {
		nt.QueryWaiters(l)
	}
}

// HoldEnded is called when a lease is no longer held, for whatever reason.
func (nt *Notifier) HoldEnded(l *lock.Lease) {
	for _, lis := range nt.notices.listeners {
		lis.unwatch(l)
	}
	delete(nt.probes.leaders, l)
	nt.eraseDescription(l)
}

// OnQueuedRelease stops startTimer when the last held lock is released after a long wait in the queue: the timer would
// otherwise fire needlessly after every turn. After a short wait, one timer serves many turns, and is left running.
func (nt *Notifier) OnQueuedRelease(l *lock.Lease) {
	if nt.HeldCount() == 0 && l.HeldSince().Sub(l.Began) > noticeDelay/2 {
		nt.notices.startTimer.Stop()
	}
}

// startListeners subscribes to notices once a lock has been held for noticeDelay. Shorter holds get no notices.
func (nt *Notifier) startListeners() {
	n := &nt.notices
	if nt.Closed() || n.allRunning() || nt.HeldCount() == 0 {
		return
	}
	if rest := time.Until(nt.OldestHeldSince().Add(noticeDelay)); rest > 0 {
		n.startTimer.Arm(rest)
		return
	}
	nt.SubscribeToNotices()
}

// SubscribeToNotices starts to listen for notices at every Source.
func (nt *Notifier) SubscribeToNotices() {
	n := &nt.notices
	if nt.Closed() || n.allRunning() {
		return
	}
	if n.listeners == nil {
		for i := range nt.sources {
			lis := newListener(nt, i)
			n.listeners = append(n.listeners, lis)
			lis.resetMoveDetector()
			context.AfterFunc(nt.Quit, lis.Close)
		}
		nt.scheduleWatch()
	}
	for _, lis := range n.listeners {
		lis.requested = lis.requested || !lis.IsRunning()
		lis.Start()
	}
}

// needsNotices reports whether a missed message would matter at present.
func (nt *Notifier) needsNotices() bool { return nt.HeldCount() > 0 || len(nt.notices.followers) > 0 }

var _ lock.Follower = (*Notifier)(nil)

// A follower is a caller of Follow, which waits for messages on a channel about a key.
type follower struct {
	key     string
	wakeups chan struct{}
}

// Follow subscribes to one of the library's channels about the key, until stop is called. wakeups receives a value after
// each message, and whenever a message may have been missed. Follow and stop are called without the mutex.
func (nt *Notifier) Follow(key, channel string) (wakeups <-chan struct{}, stop func()) {
	nt.Mu.Lock()
	defer nt.Mu.UnlockAndRun()
	n, f := &nt.notices, &follower{key, make(chan struct{}, 1)}
	change := func(subscribe bool) {
		for _, lis := range n.listeners {
			lis.Change(channel, subscribe)
		}
	}
	n.followers[channel] = append(n.followers[channel], f)
	if len(n.followers[channel]) == 1 {
		change(true)
	} else {
		f.wakeups <- struct{}{} // the channel's subscription may be confirmed already
	}
	nt.SubscribeToNotices()
	nt.probeSoon(time.Now())
	return f.wakeups, func() {
		nt.Mu.Lock()
		defer nt.Mu.UnlockAndRun()
		n.followers[channel] = slices.DeleteFunc(n.followers[channel], func(other *follower) bool { return other == f })
		if len(n.followers[channel]) == 0 {
			delete(n.followers, channel)
			change(false)
			nt.MarkUsed()
		}
	}
}

// wakeFollowers wakes the followers of a channel.
func (nt *Notifier) wakeFollowers(channel string) {
	for _, f := range nt.notices.followers[channel] {
		select {
		case f.wakeups <- struct{}{}:
		default:
		}
	}
}

const (
	// keyWatchDelay is how long a lock must be held before its key is watched.
	keyWatchDelay = time.Second

	// maxWatchedLocks is the largest number of held locks at which keys are still watched.
	maxWatchedLocks = 10_000

	// maxWatchBatch is how many keys are subscribed to at once. The rest follow later, as the replies to all
	// subscriptions would fill the connection's buffers.
	maxWatchBatch = 500
)

// scheduleWatch schedules watchHolds, except in a cluster, where only a key's own master publishes its events.
func (nt *Notifier) scheduleWatch() {
	listening := nt.notices.listeners != nil && !nt.Closed()
	if listening && nt.Opts.Keyspace != lock.KeyspaceOff && nt.sources[0].SingleServer {
		nt.notices.watchTimer.Arm(keyWatchDelay)
	}
}

// watchHolds subscribes to the key events of long-held locks, so that a deletion by another program is noticed before the
// next renewal. It does not enable keyspace events, and so works only where they are enabled already.
func (nt *Notifier) watchHolds() {
	n, now := &nt.notices, time.Now()
	if nt.Closed() || nt.HeldCount() > maxWatchedLocks {
		return
	}
	added := make([]int, len(n.listeners))
	for l := range nt.AllHeld {
		if now.Sub(l.HeldSince()) < keyWatchDelay {
			n.watchTimer.Arm(keyWatchDelay)
			continue
		}
		for i, lis := range n.listeners {
			if added[i] < maxWatchBatch && lis.canWatch(l.Key) {
				lis.Watch(l.Key, l)
				added[i]++
			}
		}
	}
	if slices.Contains(added, maxWatchBatch) {
		n.watchTimer.Arm(keyWatchDelay)
	}
}
