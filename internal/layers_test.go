// Package internal holds the test of how the packages of the library stand on one another.
package internal

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const module = "github.com/redislock/redislock"

// layers lists each package below the root, with the packages of the module that it may import. Those come earlier in
// the list, so there are no cycles. The root may import the whole library.
var layers = []struct {
	name    string
	imports []string
}{
	{"ownvalue", nil},
	{"clock", nil},
	{"shorten", nil},
	{"errs", []string{"shorten"}},
	{"mode", nil},
	{"polling", nil},
	{"congestion", nil},
	{"goredis", nil},
	{"protocol", []string{"clock", "goredis", "mode", "ownvalue"}},
	{"verdict", []string{"errs", "protocol"}},
	{"base", []string{"shorten"}},
	{"pipeline", []string{"base", "congestion", "errs", "goredis", "protocol"}},
	{"pubsub", []string{"base", "goredis", "pipeline", "protocol"}},
	{"server", []string{"base", "clock", "errs", "goredis", "pipeline", "protocol", "verdict"}},
	{"calls", []string{"base", "errs", "pipeline", "protocol", "server"}},
	{"keyspace", []string{"base", "calls", "errs", "goredis", "pipeline", "protocol", "pubsub"}},
	{"quorum", []string{"errs", "polling", "protocol"}},
	{"inspect", []string{"base", "calls", "errs", "mode", "ownvalue", "protocol"}},
	{"lock", []string{"base", "clock", "congestion", "errs", "mode", "ownvalue", "shorten"}},
	{"once", []string{"errs", "lock"}},
	{"notify", []string{"base", "calls", "congestion", "errs", "inspect", "keyspace", "lock", "mode", "ownvalue", "pipeline", "protocol", "pubsub", "server"}},
	{"leader", []string{"calls", "errs", "inspect", "lock", "mode", "ownvalue", "pipeline", "protocol"}},
	{"queue/ticketstate", nil},
	{"queue", []string{"base", "calls", "clock", "congestion", "errs", "goredis", "inspect", "keyspace", "lock", "mode", "notify", "ownvalue", "pipeline", "polling", "protocol", "pubsub", "queue/ticketstate", "server", "verdict"}},
	{"redlock", []string{"base", "calls", "clock", "congestion", "errs", "goredis", "keyspace", "lock", "notify", "ownvalue", "pipeline", "protocol", "pubsub", "quorum", "server", "verdict"}},
	{"manager", []string{"calls", "errs", "goredis", "inspect", "leader", "lock", "notify", "once", "ownvalue", "pipeline", "protocol", "queue", "redlock", "server", "verdict"}},

	// For tests.
	{"testsupport/platform", nil},
	{"testsupport/redisserver", []string{"testsupport/platform"}},
	{"testsupport/redistest", []string{"testsupport/platform", "testsupport/redisserver"}},
	{"testsupport/adaptertest", []string{"", "/redislocktest", "testsupport/platform", "testsupport/redistest"}},
	{"testsupport/inside", []string{"", "keyspace", "lock", "manager", "queue", "redlock"}},
}

// onTheRoot has the packages for users that stand on the root.
var onTheRoot = []string{"fence", "redislocktest"}

// The pages on the architecture name each file by its package. test/docs checks the command's, which the library's zip lacks.
func TestFilesOfTheArchitectureAreWhereItSays(t *testing.T) {
	file := regexp.MustCompile("`([a-z_/]+\\.go)`")
	for _, path := range []string{"../docs/architecture.md", "README.md"} {
		page, err := os.ReadFile(path)
		require.NoError(t, err)
		library, _, _ := strings.Cut(string(page), "\n## The command\n")
		names := file.FindAllStringSubmatch(library, -1)
		require.NotEmpty(t, names)
		for _, name := range names {
			require.FileExists(t, name[1])
		}
	}
}

// Every package is in the table and imports only what the table allows, so that it can be read without those above it.
// Packages built on the root, such as fence, use only the public API and the names of keys in Redis.
func TestPackagesKeepToTheirLayers(t *testing.T) {
	var listing string
	for _, system := range []string{"linux", "darwin", "windows"} { // some imports are for one system only
		cmd := exec.Command("go", "list", "-f", "{{.ImportPath}}{{range .Imports}} {{.}}{{end}}", "./...")
		cmd.Dir, cmd.Env = "..", append(os.Environ(), "GOOS="+system, "GOARCH=amd64")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		listing += string(out)
	}
	found := make(map[string][]string)
	for line := range strings.Lines(listing) {
		fields := strings.Fields(line)
		name, below := strings.CutPrefix(fields[0], module+"/internal/")
		if !below {
			top, isTop := strings.CutPrefix(fields[0], module+"/")
			if isTop && top != "internal" && !strings.HasPrefix(top, "examples/") {
				require.Contains(t, onTheRoot, top, "it is not in the list")
			}
			for _, imported := range fields[1:] {
				name, below := strings.CutPrefix(imported, module+"/internal/")
				allowed := name == "protocol" || (top == "fence" && (name == "lock" || name == "errs")) // for the locks and the cause of a context
				require.False(t, below && fields[0] != module && !allowed, "%s imports what is below the root", fields[0])
			}
			continue
		}
		imports := found[name]
		for _, imported := range fields[1:] {
			if rest, ours := strings.CutPrefix(imported, module); ours {
				imports = append(imports, strings.TrimPrefix(rest, "/internal/"))
			}
		}
		found[name] = imports
	}
	page, err := os.ReadFile("../docs/architecture.md")
	require.NoError(t, err)
	for _, name := range onTheRoot {
		require.Contains(t, string(page), "| `"+name+"` |", "docs/architecture.md does not name it")
	}
	above := []string{"", "/redislocktest"} // packages for tests may import these and the root
	for _, layer := range layers {
		imports, exists := found[layer.name]
		require.True(t, exists, "%s is in the table, and nowhere else", layer.name)
		require.Subset(t, layer.imports, imports, "%s imports what is not below it", layer.name)
		for _, name := range layer.imports {
			require.Contains(t, above, name, "%s stands below %s in the table", name, layer.name)
			require.True(t, slices.Contains(imports, name), "%s does not import %s: take it out of the table", layer.name, name)
		}
		require.Contains(t, string(page), "`internal/"+layer.name+"`", "docs/architecture.md does not name it")
		above = append(above, layer.name)
		delete(found, layer.name)
	}
	require.Empty(t, found, "these are not in the table")
}

// The packages that services import pull in no server and no test code. The only third-party package that redislocktest
// adds is the in-memory server. The package lock does not depend on Redis.
func TestUsersBuildNoMoreThanTheyNeed(t *testing.T) {
	for name, unwanted := range map[string][]string{
		module:                    {"testing", "github.com/alicebob/miniredis/v2", "github.com/stretchr/testify"},
		module + "/fence":         {"testing", "github.com/alicebob/miniredis/v2", "github.com/stretchr/testify"},
		module + "/internal/lock": {"github.com/redis/go-redis/v9", module + "/internal/protocol"},
		module + "/redislocktest": {"github.com/stretchr/testify"},
	} {
		cmd := exec.Command("go", "list", "-deps", name)
		cmd.Dir = ".."
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		for path := range strings.Lines(string(out)) {
			for _, prefix := range unwanted {
				rest, found := strings.CutPrefix(strings.TrimSpace(path), prefix)
				require.False(t, found && (rest == "" || rest[0] == '/'), "%s has %s", name, path)
			}
		}
	}
}
