package redislockotel_test

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// The page's module has a twin of display, so that neither module depends on the other.
func TestKeysAreDisplayedByTheSameCodeAsOnThePage(t *testing.T) {
	code := func(file string) []string {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		parts := regexp.MustCompile(`(?s)\nconst maxDisplay (.*?)\n.*\nfunc [dD]isplay(\(.*?\n}).*\nfunc isPlain(\(.*?\n})`).FindStringSubmatch(string(text))
		require.NotNil(t, parts, file)
		return parts[1:]
	}
	require.Equal(t, code("../ui/survey/key.go"), code("display.go"))
}
