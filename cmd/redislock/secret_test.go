//go:build unix

package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A secret is a password made of parts that no message has by chance, and of characters that mean something in a URL.
type secret struct {
	text  string
	parts []string
}

func newSecret(r *rand.Rand) (s secret) {
	marks := []string{"/", "?", "#", "%", "@", ":", " ", ",", ";", "=", "&", "+", "[", "]", `"`, "'", "$", "\\", "\t", "é", "%2", "://", "-", "."}
	for range 1 + r.IntN(3) {
		for range r.IntN(3) {
			s.text += marks[r.IntN(len(marks))]
		}
		part := fmt.Sprintf("Zq%dx", 100+r.IntN(900))
		if r.IntN(4) == 0 {
			part = fmt.Sprint(1100 + r.IntN(100)) // which could be a port or a database
		}
		s.text, s.parts = s.text+part, append(s.parts, part)
	}
	if r.IntN(3) == 0 {
		s.text += marks[r.IntN(len(marks))]
	}
	return s
}

func (s secret) notIn(t *testing.T, text string, input any) {
	t.Helper()
	for _, part := range s.parts {
		require.NotContains(t, strings.ToLower(text), strings.ToLower(part), "%q", input)
	}
}
