package redislockui

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"strings"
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
}

const (
	defaultRows = 100
	maxRows     = 1000 // the most rows that a browser gets per event
)

func wishOf(query url.Values) (wish, error) {
	w := wish{search: query.Get("search"), sort: cmp.Or(query.Get("sort"), "waiting"), rows: defaultRows, key: query.Get("key")}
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

// matches reports whether each lowercase search word occurs in the key or in a holder's details. A word that ends in *
// matches a prefix of the key.
func matches(l *survey.Lock, words []string) bool {
	for _, word := range words {
		if prefix, ok := strings.CutSuffix(word, "*"); ok {
			if !strings.HasPrefix(strings.ToLower(l.Key), prefix) {
				return false
			}
			continue
		}
		found := strings.Contains(strings.ToLower(l.Key), word)
		for i := 0; i < len(l.Holders) && !found; i++ {
			p := &l.Holders[i]
			found = strings.Contains(strings.ToLower(p.Owner+"\n"+p.Host), word) || strconv.Itoa(p.PID) == word || strings.HasPrefix(p.ID, word)
			for _, text := range p.Note {
				found = found || strings.Contains(strings.ToLower(text), word)
			}
		}
		if !found {
			return false
		}
	}
	return true
}

// found returns the locks that match the viewer's search, in the requested order.
func (w wish) found(r *survey.Reading) []*survey.Lock {
	words := strings.Fields(strings.ToLower(w.search))
	var all []*survey.Lock
	for i := range r.Locks {
		if l := &r.Locks[i]; matches(l, words) {
			all = append(all, l)
		}
	}
	slices.SortFunc(all, survey.Orders[w.sort])
	return all
}

// A view is one event to a browser, as JSON.
type view struct {
	At        int64          `json:"at"` // when Redis was read, in ms since 1970; 0: not yet
	Now       int64          `json:"now"`
	Took      float64        `json:"took_seconds"`
	Failure   string         `json:"failure,omitempty"` // why there is nothing newer
	Missing   string         `json:"missing,omitempty"` // what could not be read
	Locks     int            `json:"locks"`
	Waiting   int            `json:"waiting"`
	Contended int            `json:"contended"`
	Found     int            `json:"found"`
	Rows      []survey.State `json:"rows"`
	Longest   *survey.State  `json:"longest,omitempty"` // the lock held longest among those with waiters
	Key       *detail        `json:"key,omitempty"`
	Plots     plots          `json:"plots"`
	Own       *own           `json:"own,omitempty"`
	Mishaps   []mishap       `json:"mishaps,omitempty"` // the newest first
	CanBreak  bool           `json:"can_break"`
}

// A detail is the state of the key that a viewer has chosen.
type detail struct {
	survey.State
	Failure string `json:"failure,omitempty"`
	Chain   []link `json:"chain,omitempty"` // see chainFrom
	Circle  bool   `json:"circle,omitempty"`
}

func (p *Page) view(ctx context.Context, w wish, r *survey.Reading, failure error) *view {
	now := time.Now()
	v := &view{Now: now.UnixMilli(), Own: p.ownNow(), CanBreak: p.token != ""}
	if failure != nil {
		v.Failure = failure.Error()
	}
	if r != nil {
		v.At, v.Took = r.At.UnixMilli(), r.Took.Seconds()
		v.Locks, v.Waiting, v.Contended = len(r.Locks), r.Waiting, r.Contended
		if r.Err != nil {
			v.Missing = firstLine(r.Err)
		}
		found := w.found(r)
		v.Found = len(found)
		for _, l := range found[:min(w.rows, len(found))] {
			v.Rows = append(v.Rows, l.State())
		}
		if l := longest(r); l != nil {
			s := l.State()
			v.Longest = &s
		}
	}
	if w.key != "" {
		info, err := p.inspect(ctx, w.key)
		if err != nil {
			info = redislock.Info{Key: w.key}
		}
		v.Key = &detail{State: p.stateOf(info, r)}
		if err != nil {
			v.Key.Failure = err.Error()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	v.Plots = p.history.plots(now, v.Own != nil)
	v.Mishaps = slices.Clone(p.mishaps)
	slices.Reverse(v.Mishaps)
	if v.Key != nil {
		v.Key.Chain, v.Key.Circle = chainFrom(w.key, p.reader.links)
	}
	return v
}

// stateOf converts info to a State, and adds how long the holder has been seen if the last reading has the same holder.
func (p *Page) stateOf(info redislock.Info, r *survey.Reading) survey.State {
	s := survey.StateOf(info)
	if r == nil || len(info.Holders) == 0 {
		return s
	}
	i := slices.IndexFunc(r.Locks, func(l survey.Lock) bool { return l.Key == info.Key })
	if i < 0 || !slices.ContainsFunc(r.Locks[i].Holders, func(h redislock.Party) bool { return h.ID == info.Holders[0].ID }) {
		return s
	}
	seconds := (r.Locks[i].For + info.At.Sub(r.Locks[i].At)).Seconds()
	s.For = &seconds
	return s
}

// longest returns the lock that has had the same holder for longest while others wait for it.
func longest(r *survey.Reading) (most *survey.Lock) {
	for i := range r.Locks {
		if l := &r.Locks[i]; l.QueueLen > 0 && (most == nil || l.For > most.For) {
			most = l
		}
	}
	return most
}

// firstLine returns the first of several errors, and how many there are.
func firstLine(err error) string {
	first, rest, more := strings.Cut(err.Error(), "\n")
	if more {
		first += " (and " + strconv.Itoa(1+strings.Count(rest, "\n")) + " more)"
	}
	return first
}
