package keyspace

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
)

// Events is a subscription to the events of some keys on one server. L is the user's state for each key. The user
// embeds Events, and implements the other methods of [pubsub.User]. Events is guarded by the manager's mutex.
type Events[L any] struct {
	pubsub.Subscription
	Watched map[string]L // by channel
	On      bool         // events are known to be enabled: by the server's flags, or by an event

	settings Settings
	client   redis.UniversalClient
	db       int // the client's database number
	refusals refusals
	partial  bool // the server's flags were last seen to lack some, so no event shows that all others arrive
}

// Init prepares an empty subscription.
func (e *Events[L]) Init(settings Settings, opts pubsub.Options, user pubsub.User) {
	e.settings, e.client, e.Watched = settings, opts.Client, make(map[string]L)
	if c, ok := e.client.(*redis.Client); ok { // guess the database number until EnsurePublished asks; call no wrapper under the mutex
		e.db = c.Options().DB
	}
	e.refusals.retry.InitFirst(&settings.Mu, e.retryRefused)
	e.Subscription.Init(settings.Base, opts, user)
}

// RecordEvent records that an event has arrived on the current connection. Only one of the flag "g" shows that releases
// are announced: a server may publish expiries alone.
func (e *Events[L]) RecordEvent(event string) {
	e.On = e.On || !e.partial && (event == "del" || event == "expire")
}

// Channel returns the channel of a key's events.
func (e *Events[L]) Channel(key string) string { return protocol.KeyspaceChannel(e.db, key) }

// IsRefused reports whether events cannot be subscribed to at present.
func (e *Events[L]) IsRefused() bool { return e.refusals.refused }

// Reset clears the state of a connection that has ended. The next one subscribes to all channels, refused or not.
func (e *Events[L]) Reset() {
	e.On, e.partial, e.refusals.refused = false, false, false
	e.refusals.retry.Stop()
}

// Resubscribe subscribes to all watched keys once more.
func (e *Events[L]) Resubscribe() {
	for channel := range e.Watched {
		e.Change(channel, true)
	}
}

// Watch subscribes to the events of a key, and stores ln for it.
func (e *Events[L]) Watch(key string, ln L) {
	channel := e.Channel(key)
	e.Watched[channel] = ln
	if !e.refusals.refused {
		e.Change(channel, true)
	} // otherwise retryRefused subscribes
}

// Unwatch stops watching a key.
func (e *Events[L]) Unwatch(key string) {
	channel := e.Channel(key)
	delete(e.Watched, channel)
	e.Change(channel, false)
}

// DropWatches forgets all watched keys after their connection has ended, so that the next connection starts without them.
func (e *Events[L]) DropWatches() { clear(e.Watched) }

// refusals tracks a server's refusals of keyspace events. The server may permit them later, so the requests are retried
// with backoff.
type refusals struct {
	refused bool       // keyspace events may not be subscribed to at present
	n       int        // the number of consecutive refusals
	at      time.Time  // the time of the last refusal
	retry   base.Timer // runs retryRefused
}

const (
	// The delay before a retry starts at minRetryDelay and doubles with each refusal, up to maxRetryDelay. It is reset
	// after twice maxRetryDelay without a refusal.
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second
)

// add records a refusal, and schedules the retry.
func (r *refusals) add(now time.Time) {
	if now.Sub(r.at) > 2*maxRetryDelay {
		r.n = 0
	}
	r.at = now
	if !r.retry.Armed() {
		r.retry.Arm(min(minRetryDelay<<min(r.n, 10), maxRetryDelay))
		r.n++
	}
}

// Forbidden records that the server refused a subscription to keyspace events on conn.
func (e *Events[L]) Forbidden(conn *redis.PubSub, err error) {
	e.recordRefusal(conn, "keyspace events may not be subscribed to", err, true)
}

// recordRefusal schedules a retry, and logs once for each text that events may be missing.
func (e *Events[L]) recordRefusal(conn *redis.PubSub, text string, err error, subscribing bool) {
	s := e.settings
	s.Mu.LockFirst()
	if e.IsCurrent(conn) && !s.Closed() {
		if subscribing {
			e.refusals.refused = true
			e.SubscribeSeparately()
		}
		if !s.Opportunistic {
			e.refusals.add(time.Now())
		}
	}
	logs := !s.Opportunistic && !s.Closed() && s.IsFirstTime(text) // after Close, the error is only the cancellation
	s.Mu.Unlock()
	if logs {
		s.Log.Info("redislock: "+text+": "+s.Consequence, "error", err)
	}
}

// retryRefused repeats the requests that were refused on the current connection.
func (e *Events[L]) retryRefused() {
	refused := e.refusals.refused
	e.refusals.refused = false
	e.SetChecked(e.On)
	for channel := range e.Watched {
		e.Change(channel, true)
		if !refused {
			break // one channel is enough to trigger a check of the flags
		}
	}
}

// fetchDatabase asks the server which database the keys are in. It reports whether the channel names have changed, in
// which case they must be subscribed to again.
func (e *Events[L]) fetchDatabase(ctx context.Context) (renamed bool, err error) {
	db, err := e.settings.databaseOf(ctx, e.client)
	if err != nil {
		return false, err
	}
	s := e.settings
	s.Mu.LockFirst()
	defer s.Mu.Unlock()
	if db == e.db {
		return false, nil
	}
	before := e.Channel("")
	e.db = db
	lines := e.Watched
	e.Watched = make(map[string]L)
	for channel, ln := range lines {
		e.Change(channel, false)
		e.Watch(strings.TrimPrefix(channel, before), ln)
	}
	return true, nil
}

// EnsurePublished fetches the database number, and then makes sure that the server has the flags for keyspace events.
func (e *Events[L]) EnsurePublished(conn *redis.PubSub) (useful, resubscribe bool) {
	renamed, err := e.fetchDatabase(e.settings.Quit)
	if err != nil { // subscribe to nothing: another database's events are about other keys with the same names
		e.settings.Mu.LockFirst()
		if e.IsCurrent(conn) {
			e.SetChecked(false) // so that watching another key asks for the database number again
		}
		e.settings.Mu.Unlock()
		e.recordRefusal(conn, "keyspace events are not asked for", err, true)
		return false, renamed
	}
	if e.settings.Opportunistic {
		return true, renamed
	}
	err = e.settings.configure(e.settings.Quit, e.client)
	e.settings.Mu.LockFirst()
	if e.IsCurrent(conn) {
		e.partial = errors.Is(err, errLeftAlone)
		e.On = err == nil || e.On && !e.partial // an event may have overtaken the reply
	}
	e.settings.Mu.Unlock()
	if err != nil {
		e.recordRefusal(conn, "keyspace events may be off", err, false)
	}
	return true, renamed
}
