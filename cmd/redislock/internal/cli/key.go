//go:build unix

package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/redislock/redislock/ui/survey"
)

// This file helps with a key that is not the one that was meant. Any text is a valid key, so Redis only says "free".

// hintWithin bounds the scan for a key that may have been meant.
const hintWithin = 2 * time.Second

// warnOfStrayCharacters warns of what an env file or pasting leaves around a key or a prefix. They are not removed, as
// they are from a URL, because other holders may use the same key.
func (a *app) warnOfStrayCharacters(key string) {
	if value.Unwrap(key) != key || value.Unwrap(a.prefix) != a.prefix {
		a.Warn(fmt.Errorf("the key %s has white space, a CR or quotes that may not be meant: it is another lock than %s",
			output.Quoted(a.prefix+key), output.Quoted(value.Unwrap(a.prefix)+value.Unwrap(key))))
	}
}

// find inspects the key that a person has typed, and returns it as the manager's calls take it. If that key is unused
// and quoted as ls quotes keys, the one that it stands for is inspected instead.
func (a *app) find(ctx context.Context, m *redislock.LockManager, typed string) (key string, info redislock.Info, err error) {
	if info, err = m.Inspect(ctx, typed); err != nil || !info.Free || info.QueueLen > 0 {
		return typed, info, err
	}
	if key, ok := keyShownAs(ctx, m, typed); ok {
		info, err = m.Inspect(ctx, key)
		return key, info, err
	}
	switch {
	case a.JSON || a.Quiet:
	case a.prefix != "" && strings.HasPrefix(typed, a.prefix):
		a.Notice("the key %s has the prefix twice: leave out --prefix for a key as ls shows it", output.Quoted(info.Key))
	case strings.ContainsAny(typed, "*?"):
		a.Notice("%s is taken as one key; for a pattern, use redislock ls", output.Quoted(info.Key))
	default:
		a.warnOfStrayCharacters(typed)
		a.hintAtPrefix(ctx, m, strings.NewReplacer(`\`, `\\`, "[", `\[`).Replace(typed))
	}
	return typed, info, nil
}

// keyShownAs is the inverse of survey.Display for keys that it quotes. It scans for one that was shortened.
func keyShownAs(ctx context.Context, m *redislock.LockManager, text string) (key string, ok bool) {
	quotedPart, err := strconv.QuotedPrefix(text)
	if err != nil || text[0] != '"' {
		return "", false
	}
	if key, _ := strconv.Unquote(text); key != "" && survey.Display(key) == text {
		return strings.TrimPrefix(key, m.Prefix()), true
	}
	if strings.HasPrefix(text[len(quotedPart):], "...#") {
		for info, err := range m.Locks(ctx, "*") {
			if err == nil && survey.Display(info.Key) == text {
				return strings.TrimPrefix(info.Key, m.Prefix()), true
			}
		}
	}
	return "", false
}

// hintAtPrefix names a lock that would match the pattern but for what precedes it. A prefix ends in a character that is
// no letter or digit, as a rule, which keeps "reorder:42" from being offered for "order:42".
func (a *app) hintAtPrefix(ctx context.Context, m *redislock.LockManager, pattern string) {
	if a.JSON || a.Quiet {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, hintWithin)
	defer cancel()
	for info, err := range m.Locks(ctx, "*[^a-zA-Z0-9]"+pattern) {
		if err == nil {
			literal, _, _ := strings.Cut(strings.NewReplacer("?", "*", "[", "*", `\`, "*").Replace(pattern), "*")
			prefix := info.Key[:max(0, strings.LastIndex(info.Key, literal))]
			a.Notice("%s is taken: if the service uses WithPrefix, add --prefix %s", output.Quoted(info.Key), output.Quoted(prefix))
			return
		}
	}
}
