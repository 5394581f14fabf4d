//go:build unix

// Package value reads the values of flags, as people type them and as env files deliver them.
package value

import "strings"

// Unwrap removes what surrounds a value that comes from an env file or was pasted: spaces, a CR, a byte order mark, and
// quotes that no shell has removed.
func Unwrap(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	for _, pair := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		if inner, ok := strings.CutPrefix(text, pair[0]); ok && strings.HasSuffix(inner, pair[1]) && strings.Count(text, pair[0]) <= 2 {
			return strings.TrimSpace(strings.TrimSuffix(inner, pair[1]))
		}
	}
	return text
}
