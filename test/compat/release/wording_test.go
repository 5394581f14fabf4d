package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// retired has the texts of the last release that would be false today.
var retired []string

// Alerts and programs match the documented log records and the texts of the exported errors.
func TestWordingOfTheLastReleaseIsKept(t *testing.T) {
	r, last := checkout(t), previous
	code := []string{"--", "*.go", ":!*_test.go", ":!test", ":!bench", ":!examples"}
	// search returns the lines of the code that match, in a commit or else in the checkout.
	search := func(pattern string, commit ...string) string {
		return must(t, r.dir, nil, "git", slices.Concat([]string{"grep", "-h", "-E", pattern}, commit, code)...)
	}
	records := regexp.MustCompile("(?m)^\\| (?:Error|Warn|Info|Debug) \\| `([^`]+)`").
		FindAllStringSubmatch(must(t, r.dir, nil, "git", "show", last+":docs/observing.md"), -1)
	errs := regexp.MustCompile(`\bErr[A-Z]\w* += errors\.New\(("[^"]+")\)`).FindAllStringSubmatch(search("errors.New", last), -1)
	require.NotEmpty(t, records)
	require.NotEmpty(t, errs)

	literals := search(`"`)
	for _, match := range append(records, errs...) {
		assert.Equal(t, !slices.Contains(retired, match[1]), strings.Contains(literals, match[1]), "whether the code has %s", match[1])
	}
}
