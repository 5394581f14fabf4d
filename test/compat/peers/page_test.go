package peers

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

const page = "../../../docs/migrating.md"

// rows has the test of each row of a table, by the text of the row's first cell without backquotes.
type rows map[string]func(*testing.T, *world)

// tables has the rows of each table, by its first heading.
var tables = map[string]rows{
	"the old instances use": fleetRows,
	"release":               releaseRows,
	"hand-written":          setNXRows,
	"redsync":               redsyncRows,
	"bsm/redislock":         bsmRows,
	"rueidislock":           rueidisRows,
}

func TestMigrationTableRows(t *testing.T) {
	for table, rows := range tables {
		for row, test := range rows {
			t.Run(table+"/"+row, func(t *testing.T) { test(t, newWorld(t)) })
		}
	}
}

func TestEachMigrationTableRowHasATest(t *testing.T) {
	want, have := make(map[string][]string), make(map[string][]string)
	for _, table := range regexp.MustCompile(`(?m)(^\|.*\n)+`).FindAllString(read(t, page), -1) {
		var cells []string
		for line := range strings.Lines(strings.ReplaceAll(table, "`", "")) {
			cells = append(cells, strings.TrimSpace(strings.Split(line, "|")[1]))
		}
		want[cells[0]] = slices.Sorted(slices.Values(cells[2:]))
	}
	for table, rows := range tables {
		have[table] = slices.Sorted(maps.Keys(rows))
	}
	require.Equal(t, want, have)
}

func TestPageNamesTheTestedVersions(t *testing.T) {
	peers := regexp.MustCompile(`(?:bsm/redislock|redsync/v4|redis/rueidis) v(\S+)`).FindAllStringSubmatch(read(t, "go.mod"), -1)
	require.Len(t, peers, 3)
	for _, peer := range peers {
		require.Contains(t, read(t, page), ") "+peer[1], peer[0])
	}
}

func TestPageShowsTestedCode(t *testing.T) {
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read(t, page)+read(t, "../../../docs/servers.md"), -1)
	require.NotEmpty(t, blocks)
	for _, block := range blocks {
		require.Contains(t, read(t, "rollout_test.go")+read(t, "clients_test.go")+read(t, "first_test.go"), block[1])
	}
}
