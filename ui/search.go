package redislockui

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

const (
	roomForKey = 32 // in bytes. A row may leave out the middle of a longer key
	around     = 6  // how many letters of such a key are shown on each side of a match
	maxMatches = 5  // how many matches a row names
)

// words returns the words of the search, in lowercase.
func (w wish) words() []string { return strings.Fields(strings.ToLower(w.search)) }

// found returns the locks that match the viewer's search, in the requested order.
func (p *Page) found(w wish, r *survey.Reading) []*survey.Lock {
	prefix := ""
	if m, err := p.manager(); err == nil {
		prefix = m.Prefix()
	}
	words := w.words()
	var all []*survey.Lock
	for i := range r.Locks {
		if l := &r.Locks[i]; matches(l, words, prefix) {
			all = append(all, l)
		}
	}
	slices.SortFunc(all, survey.Orders[w.sort])
	return all
}

// matches reports whether each search word occurs in the key or in a holder's details. A word that ends in * matches
// the beginning of the key, with or without the manager's prefix.
func matches(l *survey.Lock, words []string, prefix string) bool {
	for _, word := range words {
		if start, ok := strings.CutSuffix(word, "*"); ok {
			if !strings.HasPrefix(strings.ToLower(l.Key), start) && !strings.HasPrefix(strings.ToLower(strings.TrimPrefix(l.Key, prefix)), start) {
				return false
			}
		} else if !inKey(l.Key, word) && !slices.ContainsFunc(l.Holders, func(p redislock.Party) bool {
			return isNamed(p, word) || len(inDetails(p, word, words)) > 0
		}) {
			return false
		}
	}
	return true
}

// unseenMatches returns what the words have matched in a lock, as far as its row does not show that anyway.
func unseenMatches(l *survey.Lock, words []string) (all []string) {
	for _, word := range words {
		if inKey(l.Key, word) {
			if part := excerpt(l.Key, word); part != "" {
				all = append(all, part)
			}
			continue
		}
		for _, p := range l.Holders {
			if len(l.Holders) > 1 && isNamed(p, word) {
				all = append(all, nameOf(p))
			}
			all = append(all, inDetails(p, word, words)...)
		}
	}
	slices.Sort(all)
	if all = slices.Compact(all); len(all) > maxMatches {
		all = append(all[:maxMatches], "and "+strconv.Itoa(len(all)-maxMatches)+" more")
	}
	return all
}

func has(text, word string) bool { return strings.Contains(strings.ToLower(text), word) }

func inKey(key, word string) bool { return has(key, word) || has(survey.Display(key), word) }

func isNamed(p redislock.Party, word string) bool {
	return has(p.Owner, word) || has(p.Host, word) || strconv.Itoa(p.PID) == word
}

// nameOf returns all that isNamed looks at. A default owner already has the host and the process id.
func nameOf(p redislock.Party) string {
	pid := strconv.Itoa(p.PID)
	if p.Host == "" || strings.HasPrefix(p.Owner, p.Host+"/"+pid+"/") {
		return survey.Display(p.Owner)
	}
	return survey.Display(p.Owner) + " (" + survey.Display(p.Host) + " " + pid + ")"
}

// inDetails returns a holder's notes and id, where one of the search's words matches them.
func inDetails(p redislock.Party, word string, search []string) (all []string) {
	_, isJob := survey.BreakGrace(p)
	for name, text := range p.Note {
		if has(text, word) && (!isJob || isMeant(name, text, word, search)) {
			all = append(all, survey.Display(name)+"="+survey.Display(text))
		}
	}
	if strings.HasPrefix(p.ID, word) {
		all = append(all, "id "+p.ID)
	}
	return all
}

// isMeant reports whether a search is for a note that the command has written by itself. Those are alike for all its
// jobs, so the search must have the whole note, or the beginning of the run's id.
func isMeant(name, text, word string, search []string) bool {
	text = strings.ToLower(text)
	if name == "run" {
		return strings.HasPrefix(text, word)
	}
	return !slices.ContainsFunc(strings.Fields(text), func(part string) bool { return !slices.Contains(search, part) })
}

// excerpt returns the part of a long key around a word, or "" if the key is short or lacks the word.
func excerpt(key, word string) string {
	before, _, found := strings.Cut(strings.ToLower(key), word)
	if !found || len(survey.Display(key)) <= roomForKey {
		return ""
	}
	letters, at := strings.Split(key, ""), utf8.RuneCountInString(before) // lowercase changes the number of bytes, but not of letters
	from, to := max(0, at-around), min(len(letters), at+utf8.RuneCountInString(word)+around)
	part := survey.Display(strings.Join(letters[from:to], ""))
	if from > 0 {
		part = "…" + part
	}
	if to < len(letters) {
		part += "…"
	}
	return part
}
