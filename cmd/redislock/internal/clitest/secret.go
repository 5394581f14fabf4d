//go:build unix

package clitest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A Secret is a password made of parts that no message has by chance, and of characters that mean something in a URL.
type Secret struct {
	Text  string
	parts []string
}

func NewSecret(r *rand.Rand) (s Secret) {
	marks := []string{"/", "?", "#", "%", "@", ":", " ", ",", ";", "=", "&", "+", "[", "]", `"`, "'", "$", "\\", "\t", "é", "%2", "://", "-", "."}
	for range 1 + r.IntN(3) {
		for range r.IntN(3) {
			s.Text += marks[r.IntN(len(marks))]
		}
		part := fmt.Sprintf("Zq%dx", 100+r.IntN(900))
		if r.IntN(4) == 0 {
			part = fmt.Sprint(1100 + r.IntN(100)) // which could be a port or a database
		}
		s.Text, s.parts = s.Text+part, append(s.parts, part)
	}
	if r.IntN(3) == 0 {
		s.Text += marks[r.IntN(len(marks))]
	}
	return s
}

func (s Secret) NotIn(t *testing.T, text string, input any) {
	t.Helper()
	for _, part := range s.parts {
		require.NotContains(t, strings.ToLower(text), strings.ToLower(part), "%q", input)
	}
}
