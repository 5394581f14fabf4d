package internal

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// logged holds, by level, the pattern that finds log messages in the source.
var logged = map[string]*regexp.Regexp{
	"Error": regexp.MustCompile(`(?:slog\.LevelError, (?:[\w.]+, |"", )?|Log\.Error\(|\tmessage :?= )"(?:redislock: )?([^"]+)"`),
	"Warn":  regexp.MustCompile(`(?:slog\.LevelWarn, (?:[\w.()]+|""), |\.Warn(?:Seldom)?\(|const text = )"(?:redislock: )?([^"]+)"`),
	"Info":  regexp.MustCompile(`(?:slog\.LevelInfo, (?:[\w.()]+, |"", )?|e\.recordRefusal\(conn, |Log\.Info\()"(?:redislock: )?([^"]+)"`),
}

// docs/observing.md has every record that the library logs, and its level.
func TestLogRecordsStandInTheDocs(t *testing.T) {
	page, err := os.ReadFile("../docs/observing.md")
	require.NoError(t, err)
	files, err := filepath.Glob("*/*.go")
	require.NoError(t, err)
	documented := make(map[string]bool)
	for _, row := range regexp.MustCompile("(?m)^\\| (Error|Warn|Info) \\| `([^`]+)`").FindAllStringSubmatch(string(page), -1) {
		documented[row[1]+" "+strings.ReplaceAll(row[2], `\|`, "|")] = false
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for level, pattern := range logged {
			for _, record := range pattern.FindAllStringSubmatch(string(source), -1) {
				text := strings.TrimSuffix(record[1], ": ")
				found := text == "redislock" // and the text is a variable
				for row := range documented {
					if strings.HasPrefix(level+" "+text, row) {
						found, documented[row] = true, true
					}
				}
				require.True(t, found, "%s logs %q at level %s", file, text, level)
			}
		}
	}
	for row, found := range documented {
		require.True(t, found, "nobody logs %s", row)
	}
}
