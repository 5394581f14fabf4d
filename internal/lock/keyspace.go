package lock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// Keyspace events: what Redis tells of keys that other programs free.

// freeing are the events after which a key may be free.
var freeing = map[string]bool{"expired": true, "del": true, "evicted": true, "rename_from": true, "move_from": true}

// keyspaceChannel returns the channel of a key's events.
func (s *shard) keyspaceChannel(ln *line) string {
	return protocol.KeyspaceChannel(s.db, ln.key)
}

// watch subscribes to the events of a line's key. The caller holds m.mu.
func (m *Manager) watch(ln *line) {
	if m.opts.Keyspace == KeyspaceOff {
		return
	}
	ln.watched, ln.moves().noise = true, 0
	m.listener.watchKey(ln)
}

// unwatch ends what watch began. The caller holds m.mu.
func (m *Manager) unwatch(ln *line) {
	ln.watched = false
	m.listener.leaveKey(ln)
}

func (e *events) watch(ln *line) {
	channel := e.s.keyspaceChannel(ln)
	e.watched[channel] = ln
	if !e.refusals.refused {
		e.Change(channel, true)
	} // else askAgain will
}

func (e *events) unwatch(ln *line) {
	channel := e.s.keyspaceChannel(ln)
	delete(e.watched, channel)
	e.Change(channel, false)
}

// event takes in a keyspace event.
func (e *events) event(channel, name string, look bool) {
	e.s.m.mu.Lock()
	defer e.s.m.exit()
	e.on = true
	e.s.m.listener.event(e, channel, look)
}

// look has the line of a key looked after that may be free. The caller holds m.mu.
func (e *events) look(channel string) {
	if ln := e.watched[channel]; ln != nil && !e.s.m.closed {
		e.s.m.look(ln)
	}
}

// heardNoise counts events that free nothing. Every handover sets the key, and
// Redis tells all who watch it. A line that never stands still does not need watching. No higher rate is
// asked for: where many watch, the events themselves slow the line down, and it would never reach that.
// The caller holds m.mu.
func (e *events) heardNoise(channel string, now time.Time) {
	m, ln := e.s.m, e.watched[channel]
	if ln == nil || m.closed {
		return
	}
	mo := ln.moves()
	if now.Sub(mo.noiseAt) > quiet {
		mo.noise = 0
	}
	mo.noiseAt = now
	if mo.noise++; mo.noise >= noiseLimit {
		m.unwatch(ln)
		mo.calm = min(quiet+2*mo.calm, maxQuiet)
		mo.movedAt, mo.watchAt = now, now.Add(quiet+mo.calm)
		m.setTimer(ln, now)
	}
}

// refusals is what a server has refused of keyspace events. It may come to permit them,
// so it is asked again, ever more rarely: nothing that was refused once counts for ever.
type refusals struct {
	refused bool        // keyspace events may not be subscribed to at present
	n       int         // how often in a row something was refused
	at      time.Time   // when that was last so
	timer   *time.Timer // runs askAgain; nil: nothing is refused
}

// eventsTimeout is how long it may take to ask a server for its flags, and to set them.
const eventsTimeout = 5 * time.Second

const (
	// minAskAgain is how long after the first refusal the server is asked again. It
	// doubles with each one that follows, up to maxAskAgain, and begins anew
	// once none has come for twice as long as that.
	minAskAgain = time.Second
	maxAskAgain = 30 * time.Second
)

// add notes a refusal, and has f called when the server is to be asked again.
func (r *refusals) add(now time.Time, f func()) {
	if now.Sub(r.at) > 2*maxAskAgain {
		r.n = 0
	}
	r.at = now
	if r.timer == nil {
		r.timer = time.AfterFunc(min(minAskAgain<<min(r.n, 10), maxAskAgain), f)
		r.n++
	}
}

// end forgets what was refused over a connection: over the next one everything is asked
// for anyway.
func (r *refusals) end() {
	r.refused = false
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
}

// Forbidden takes in that the keyspace events that were asked for over a connection may
// not be subscribed to.
func (e *events) Forbidden(ps *redis.PubSub, err error) {
	e.refuse(ps, "keyspace events may not be subscribed to", err, true)
}

// nameless takes in that it is not known which database the keys are in, and so what their
// events are called. None are asked for until it is: those of another database tell of
// other keys by the same names.
func (e *events) nameless(ps *redis.PubSub, err error) {
	e.s.m.mu.Lock()
	e.Checked = e.Checked && !e.IsOver(ps) // what is asked for meanwhile has no name either
	e.s.m.mu.Unlock()
	e.refuse(ps, "keyspace events are not asked for", err, true)
}

// configured takes in what came of the attempt to see to the server's flags.
func (e *events) configured(ps *redis.PubSub, err error) {
	if err != nil {
		e.refuse(ps, "keyspace events may be off", err, false)
		return
	}
	e.s.m.mu.Lock()
	defer e.s.m.mu.Unlock()
	e.on = e.on || e.IsOver(ps)
}

func (e *events) refuse(ps *redis.PubSub, text string, err error, subscribing bool) {
	m := e.s.m
	m.mu.Lock()
	if e.IsOver(ps) && !m.closed {
		if subscribing {
			e.refusals.refused, e.Apart = true, true
		}
		e.refusals.add(time.Now(), func() { e.askAgain(ps) })
	}
	m.mu.Unlock()
	m.note(text, err)
}

// askAgain asks for what was refused over the connection.
func (e *events) askAgain(ps *redis.PubSub) {
	m := e.s.m
	m.mu.Lock()
	defer m.exit()
	if !e.IsOver(ps) {
		return // a new connection has asked for all
	}
	refused := e.refusals.refused
	e.refusals.refused, e.refusals.timer = false, nil
	e.Checked = e.on
	for channel := range e.watched {
		e.Change(channel, true)
		if !refused {
			break // one is enough to have the flags seen to
		}
	}
}

// note logs once for each text that events are not to be counted on.
func (m *Manager) note(text string, err error) {
	m.mu.Lock()
	noted := m.noted[text]
	m.noted[text] = true
	m.mu.Unlock()
	if noted {
		return
	}
	m.log.Info("redislock: "+text+": "+m.terms.unheard, "error", err)
}

// configure sees to it that a server has the flags for the events that the manager
// needs: it adds them to those that the server has, unless it may not. An error says
// that events may be off.
//
// Invariant: no flag that is on is switched off.
func (m *Manager) configure(ctx context.Context, server redis.UniversalClient) error {
	ctx, cancel := context.WithTimeout(ctx, eventsTimeout)
	defer cancel()
	server = pipeline.Patient(server, pipeline.MaxAnswerTime, 0)
	const name = "notify-keyspace-events"
	values, err := server.ConfigGet(ctx, name).Result()
	if err != nil {
		return fmt.Errorf("CONFIG GET %s: %w", name, err)
	}
	have := values[name]
	missing := missingFlags(have)
	switch {
	case missing == "":
		return nil
	case m.opts.Keyspace == KeyspacePassive:
		return fmt.Errorf("%s is %q, without %q, and is left alone", name, have, missing)
	case strings.Contains(have, "A"):
		// From Redis 7.0 on "A" hides "n", events of new keys, which is switched off by
		// writing back what was read.
		return fmt.Errorf("%s is %q, without %q, and is left alone: "+
			"\"n\" may be on as well, which Redis does not show beside \"A\"", name, have, missing)
	}
	if err := server.ConfigSet(ctx, name, have+missing).Err(); err != nil {
		return fmt.Errorf("CONFIG SET %s: %w", name, err)
	}
	m.log.Info("redislock: keyspace events switched on: set "+name+" on the server to prevent that, or use KeyspacePassive",
		"server", nameOf(server), "before", have, "after", have+missing)
	return nil
}

// nameOf returns how the log calls a server.
func nameOf(client redis.UniversalClient) string {
	if c, ok := client.(interface{ Options() *redis.Options }); ok {
		return c.Options().Addr
	}
	return fmt.Sprintf("of a %T", client)
}

// databaseOf returns the number of the database that a client is in, which the names
// of its events have. The server knows: by the client's options alone it cannot be told
// where a connection is led to another one as it is made, nor where the client is
// wrapped into another type.
func databaseOf(ctx context.Context, client redis.UniversalClient) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, eventsTimeout)
	defer cancel()
	info, err := pipeline.Patient(client, pipeline.MaxAnswerTime, 0).Do(ctx, "client", "info").Text()
	if err == nil {
		for _, field := range strings.Fields(info) {
			if number, ok := strings.CutPrefix(field, "db="); ok {
				return strconv.Atoi(number)
			}
		}
		err = errors.New("CLIENT INFO names no database")
	}
	if c, ok := client.(interface{ Options() *redis.Options }); ok && c.Options().OnConnect == nil {
		return c.Options().DB, nil
	}
	return 0, fmt.Errorf("the number of the database cannot be told: %w", err)
}

// learnDatabase asks which database the keys are in. It reports whether the channels
// have other names by that, and are to be subscribed to once more.
func (e *events) learnDatabase(ctx context.Context) (renamed bool, err error) {
	db, err := databaseOf(ctx, e.s.node)
	if err != nil {
		return false, err
	}
	m := e.s.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if db == e.s.db {
		return false, nil
	}
	e.s.db = db
	lines := e.watched
	e.watched = make(map[string]*line)
	for channel, ln := range lines {
		e.Change(channel, false)
		e.watch(ln)
	}
	return true, nil
}

// requireWithin is how long it takes at most to make a manager with KeyspaceRequired.
const requireWithin = 5 * time.Second

// require is configure for KeyspaceRequired, which also wants to know the database.
func (m *Manager) require(ctx context.Context, server redis.UniversalClient) error {
	return inTime(ctx, func(ctx context.Context) error {
		if err := m.configure(ctx, server); err != nil {
			return err
		}
		_, err := databaseOf(ctx, server)
		return err
	})
}

// requireOfAll is require for each master of a cluster.
func (m *Manager) requireOfAll(c cluster) error {
	return inTime(context.Background(), func(ctx context.Context) error {
		return c.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
			return m.require(ctx, node)
		})
	})
}

// inTime calls f, and returns within requireWithin whatever the client's time-outs are: f
// is left to end with these then, and begins nothing any more, as its context has ended.
func inTime(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, requireWithin)
	defer cancel()
	answer := make(chan error, 1)
	go func() { answer <- f(ctx) }()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return fmt.Errorf("keyspace events: %w", noAnswerWithin(requireWithin))
	}
}

// missingFlags returns what has to be added to notify-keyspace-events: K for
// events by key; g, x and e for deletion and renaming, expiry, and eviction,
// which A includes.
func missingFlags(have string) string {
	missing := ""
	for _, flag := range "Kgxe" {
		if !strings.ContainsRune(have, flag) && (flag == 'K' || !strings.Contains(have, "A")) {
			missing += string(flag)
		}
	}
	return missing
}
