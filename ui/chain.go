package redislockui

import (
	"cmp"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

// A link connects a key to the key that its holder's process is waiting for. Both are in the form of survey.Display.
type link struct {
	Key    string       `json:"key"`
	Holder survey.Party `json:"holder"`
	Wants  string       `json:"wants,omitempty"` // empty: none is known
	Wait   float64      `json:"wait_seconds,omitempty"`
	Others int          `json:"others,omitempty"` // how many other keys it waits for
}

// linkOf returns the link from a lock that has holders, and the key that it leads to. Of all that the holders wait for,
// it picks a deadlocked key if there is one, and then the longest wait.
func linkOf(g *survey.Graph, l *survey.Lock) (link, string) {
	rank := func(w survey.Wait) int {
		switch {
		case w.Key == "":
			return 0
		case g.IsDeadlocked(w.Key):
			return 2
		}
		return 1
	}
	var best survey.Wait
	holder, others := l.Holders[0], 0
	for _, p := range l.Holders {
		waits := g.WaitsOf(l, &p)
		for _, w := range waits {
			if cmp.Or(cmp.Compare(rank(w), rank(best)), best.Since.Compare(w.Since)) > 0 {
				best, holder, others = w, p, len(waits)-1
			}
		}
	}
	to := link{Key: survey.Display(l.Key), Holder: displayed(survey.Parties([]redislock.Party{holder}))[0], Others: others}
	if best.Key != "" {
		to.Wants, to.Wait = survey.Display(best.Key), max(0, l.At.Sub(best.Since).Seconds())
	}
	return to, best.Key
}

// chainFrom returns the holders that block a key's waiters: the key's holder, the holder of the key that this one waits
// for, and so on. The chain ends at a holder that waits for nothing or, with circle set, at a key that is already in
// it. It is empty if the first holder waits for nothing.
func chainFrom(g *survey.Graph, key string) (chain []link, circle bool) {
	seen := make(map[string]bool)
	for l := g.Lock(key); l != nil && len(l.Holders) > 0; l = g.Lock(key) {
		seen[key] = true
		var to link
		to, key = linkOf(g, l)
		chain = append(chain, to)
		if seen[key] {
			return chain, true
		}
	}
	if len(chain) == 1 && chain[0].Wants == "" {
		return nil, false
	}
	return chain, false
}
