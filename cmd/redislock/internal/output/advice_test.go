//go:build unix

package output

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The library's source is searched, so that new or reworded advice is noticed.
func TestNoMessageAdvisesToChangeAGoClient(t *testing.T) {
	const advice = `(redis\.\w*Options|needs a redis\.|use New\w+Client)`
	literal := regexp.MustCompile(`"\w[^"\n]*` + advice + `[^"\n]*"`)
	files, err := filepath.Glob("../../../../internal/*/*.go")
	require.NoError(t, err)
	var texts []string
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			texts = append(texts, literal.FindAllString(string(source), -1)...)
		}
	}
	require.NotEmpty(t, texts)
	for _, text := range texts {
		require.NotRegexp(t, advice, Message(errors.New(text)))
		require.NotRegexp(t, advice, attrForShell(nil, slog.Any("cause", errors.New(text))).String())
	}
}
