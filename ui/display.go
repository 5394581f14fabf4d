package redislockui

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/redislock/redislock/ui/survey"
)

// The browser knows a key only in the form of survey.Display, which is short, survives JSON and URLs, and is different
// for each key. This file converts to and from that form.

// forDisplay returns the state of a key with all text from Redis in the form of survey.Display.
func forDisplay(s survey.State) survey.State {
	if s.KeyDisplay != "" {
		s.Key = s.KeyDisplay
	}
	s.KeyBase64, s.KeyDisplay = "", ""
	s.Holders, s.Queue = displayed(s.Holders), displayed(s.Queue)
	return s
}

// displayed changes the parties' text to the form of survey.Display, and returns them.
func displayed(parties []survey.Party) []survey.Party {
	display := func(text string) string {
		if text == "" {
			return ""
		}
		return survey.Display(text)
	}
	for i := range parties {
		p := &parties[i]
		p.Owner, p.Host = display(p.Owner), display(p.Host)
		note := make(map[string]string, len(p.Note)) // the reading shares its map with other viewers
		for name, text := range p.Note {
			note[display(name)] = display(text)
		}
		p.Note = note
	}
	return parties
}

var errNotListed = errors.New("this key is shortened, and none of the listed locks has it")

// keyDisplayedAs is the inverse of survey.Display. A shortened key is looked up in the reading, which may be nil.
func keyDisplayedAs(text string, r *survey.Reading) (string, error) {
	if !strings.HasPrefix(text, `"`) {
		return text, nil
	}
	if key, err := strconv.Unquote(text); err == nil {
		return key, nil
	}
	if r != nil {
		for i := range r.Locks {
			if key := r.Locks[i].Key; survey.Display(key) == text {
				return key, nil
			}
		}
	}
	return "", errNotListed
}

// keyDisplayedAs looks a shortened key up in a current reading.
func (p *Page) keyDisplayedAs(ctx context.Context, text string) (string, error) {
	if key, err := keyDisplayedAs(text, nil); err == nil {
		return key, nil
	}
	r, err := p.current(ctx)
	if err != nil {
		return "", err
	}
	return keyDisplayedAs(text, r)
}

// maxMessage is the maximum length of an error's message on the page, in bytes.
const maxMessage = 1024

// messageOf returns the messages of one error or several in one line, shortened.
func messageOf(err error) string {
	text := strings.ReplaceAll(err.Error(), "\n", "; ")
	if len(text) > maxMessage {
		text = strings.ToValidUTF8(text[:maxMessage], "") + "..."
	}
	return text
}
