package redislockui

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

// A wish describes what a viewer wants to see.
type wish struct {
	search string // see matches
	sort   string // see survey.Orders
	rows   int
	key    string // the key whose line is shown, if any

	display string // instead of key: that key in the form of survey.Display
}

const (
	defaultRows = 100
	maxRows     = 1000 // the most rows that a browser gets per event
)

func wishOf(query url.Values) (wish, error) {
	w := wish{search: query.Get("search"), sort: cmp.Or(query.Get("sort"), "waiting"), rows: defaultRows, key: query.Get("key")}
	w.display = query.Get("key_display")
	if survey.Orders[w.sort] == nil {
		return w, errors.New("sort: want waiting, held, lease or key")
	}
	if text := query.Get("rows"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxRows {
			return w, errors.New("rows: want a number from 1 to " + strconv.Itoa(maxRows))
		}
		w.rows = n
	}
	return w, nil
}

// A view is one event to a browser, as JSON. Its keys and names are in the form of survey.Display.
type view struct {
	At         int64         `json:"at"` // when Redis was read, in ms since 1970; 0: not yet
	Now        int64         `json:"now"`
	Took       float64       `json:"took_seconds"`
	Failure    string        `json:"failure,omitempty"` // why there is nothing newer
	Missing    string        `json:"missing,omitempty"` // what could not be read
	Locks      int           `json:"locks"`
	Waiting    int           `json:"waiting"`
	Contended  int           `json:"contended"`
	Handovers  *float64      `json:"handovers,omitempty"` // see handoverRate
	Guard      *guardPause   `json:"restart_guard,omitempty"`
	Found      int           `json:"found"`
	Rows       []row         `json:"rows"`
	Longest    *survey.State `json:"longest,omitempty"`            // see longest
	Deadlocked []string      `json:"possible_deadlocks,omitempty"` // keys, sorted
	Key        *detail       `json:"key,omitempty"`
	Plots      plots         `json:"plots"`
	Own        *own          `json:"own,omitempty"`
	Mishaps    []mishap      `json:"mishaps,omitempty"` // the newest first
	CanBreak   bool          `json:"can_break"`

	Away           string `json:"nodes_away,omitempty"`      // see survey.Gaps.Away
	WaitingUnknown bool   `json:"waiting_unknown,omitempty"` // Waiting and Contended are only lower bounds
	PauseUnknown   bool   `json:"pause_unknown,omitempty"`   // there may be a pause, although Guard is nil
	Pattern        string `json:"pattern,omitempty"`         // a page that stays open outlives its server's options
}

// A row is a lock in the list.
type row struct {
	survey.State
	Matched []string `json:"matched,omitempty"` // see unseenMatches
}

// A detail is the state of the key that a viewer has chosen.
type detail struct {
	survey.State
	Failure  string `json:"failure,omitempty"`
	Unlisted bool   `json:"unlisted,omitempty"` // the failure is errNotListed
	Chain    []link `json:"chain,omitempty"`    // see chainFrom
	Circle   bool   `json:"circle,omitempty"`
}

func (p *Page) view(ctx context.Context, w wish, r *survey.Reading, failure error) *view {
	v := &view{Own: p.ownNow(), CanBreak: p.token != "", Pattern: p.shownPattern()}
	g := p.graph()
	if failure != nil {
		v.Failure = messageOf(failure)
	}
	if r != nil {
		v.At, v.Took = r.At.UnixMilli(), r.Took.Seconds()
		v.Locks, v.Waiting, v.Contended = len(r.Locks), r.Waiting, r.Contended
		v.Handovers, v.WaitingUnknown = handoverRate(r), r.WaitingUnknown
		if r.Away != nil {
			v.Away = messageOf(r.Away)
		}
		if r.Err != nil {
			v.Missing = messageOf(r.Err)
		}
		found := p.found(w, r)
		v.Found = len(found)
		for _, l := range found[:min(w.rows, len(found))] {
			v.Rows = append(v.Rows, row{forDisplay(g.State(l)), unseenMatches(l, w.words())})
		}
		if l := longest(r); l != nil {
			s := forDisplay(l.State())
			v.Longest = &s
		}
		for _, key := range g.Deadlocked() {
			v.Deadlocked = append(v.Deadlocked, survey.Display(key))
		}
	}
	switch {
	case w.key != "":
		v.Key = p.detailOf(ctx, w.key, g)
	case w.display != "" && failure != nil:
		v.Key = &detail{Key: w.display, Failure: v.Failure}
	case w.display != "" && r != nil:
		v.Key = &detail{Key: w.display, Failure: errNotListed.Error(), Unlisted: true}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now() // only here, as the chosen key may have taken seconds
	v.Now, v.Plots = now.UnixMilli(), p.history.plots(now, v.Own != nil)
	v.Guard = p.pauseAt(now)
	v.PauseUnknown = v.Guard == nil && p.reader.pauseUnknown
	v.Mishaps = slices.Clone(p.mishaps)
	slices.Reverse(v.Mishaps)
	return v
}

func (p *Page) detailOf(ctx context.Context, key string, g *survey.Graph) *detail {
	d := &detail{}
	info, err := p.inspect(ctx, key)
	if err != nil {
		info, d.Failure = redislock.Info{Key: key}, messageOf(err)
	}
	d.State = forDisplay(p.stateOf(info, g))
	d.Chain, d.Circle = chainFrom(g, info.Key)
	return d
}

// stateOf converts info to a State, and adds what the last reading knows of the holder, if it has the same one.
func (p *Page) stateOf(info redislock.Info, g *survey.Graph) survey.State {
	l := g.Lock(info.Key)
	if l == nil || len(info.Holders) == 0 ||
		!slices.ContainsFunc(l.Holders, func(h redislock.Party) bool { return h.ID == info.Holders[0].ID }) {
		s := survey.StateOf(info)
		s.WaitingUnknown = !p.seesWaiters()
		return s
	}
	now := *l
	now.Info, now.For = info, max(0, l.For+info.At.Sub(l.At))
	return g.State(&now)
}

// longest returns the lock that has had the same holder for longest while others wait for it. A leader does not count,
// because it is meant to keep its lock.
func longest(r *survey.Reading) (most *survey.Lock) {
	for i := range r.Locks {
		l := &r.Locks[i]
		if l.QueueLen > 0 && l.FreeIn == 0 && !l.Leader && (most == nil || l.For > most.For) {
			most = l
		}
	}
	return most
}
