package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The floors that the docs promise.
const (
	lowestGo      = "1.27.0"
	lowestGoRedis = "v9.24.1"
)

// onlyForTests are large dependencies of the modules' tests.
var onlyForTests = []string{"github.com/chromedp/", "github.com/gin-gonic/", "github.com/labstack/", "github.com/prometheus/client_golang ", "modernc.org/"}

// Every public module installs in an empty project. This tests the current commit, without uncommitted changes.
func TestInstall(t *testing.T) {
	r := checkout(t)
	t.Run("git", func(t *testing.T) {
		onlyIfLong(t)
		query := "latest"
		if must(t, r.dir, nil, "git", "tag", "--list", "v*") != "" {
			query = "main" // the latest is a release
		}
		testInstall(t, r, append(newUser(t, startProxy(t, t.TempDir())), byGit(t, r)...), query)
	})
	t.Run("zips", func(t *testing.T) { testInstall(t, r, newUser(t, startProxy(t, zips(t, r))), "latest") })
}

func testInstall(t *testing.T, r *repository, env []string, query string) {
	// project installs a module for a program.
	project := func(t *testing.T, f folder, program string) (dir string) {
		dir = t.TempDir()
		write(t, filepath.Join(dir, "go.mod"), "module example.com/app\n\ngo "+lowestGo+"\n")
		write(t, filepath.Join(dir, "main.go"), program)
		must(t, dir, env, "go", "get", f.path()+"@"+query)
		must(t, dir, env, "go", "mod", "tidy")
		must(t, dir, env, "go", "list", "-deps", ".")
		require.Equal(t, lowestGoRedis, must(t, dir, env, "go", "list", "-m", "-f", "{{.Version}}", "github.com/redis/go-redis/v9"))
		for _, name := range onlyForTests {
			if f == "adapters/goose" && name == "modernc.org/" { // every user of goose has it; a test of the adapter would be a shorter path
				require.Contains(t, must(t, dir, env, "go", "mod", "why", "modernc.org/sqlite"), "github.com/pressly/goose/v3.test\nmodernc.org/sqlite")
				continue
			}
			require.False(t, strings.Contains(read(t, filepath.Join(dir, "go.sum")), name), "go.sum has %s", name)
		}
		return dir
	}
	// run runs a project's program, with a server of its own in place of the default one.
	run := func(t *testing.T, dir string) string {
		must(t, dir, env, "go", "list", "-export", ".") // compiles, which may take longer than a test may keep a server
		name := filepath.Join(dir, "main.go")
		require.Contains(t, read(t, name), "localhost:6379")
		write(t, name, strings.ReplaceAll(read(t, name), "localhost:6379", redistest.Start(t).Addr))
		return must(t, dir, env, "sh", "-c", "go run . 2>&1")
	}

	t.Run("README", func(t *testing.T) {
		_, program, _ := strings.Cut(must(t, r.dir, nil, "git", "show", "HEAD:README.md"), "```go\n")
		program, _, _ = strings.Cut(program, "```")
		dir := project(t, library, program)
		require.Regexp(t, `token:? [1-9]\d+`, run(t, dir))
		require.Equal(t, lowestGo, must(t, dir, env, "go", "list", "-m", "-f", "{{.GoVersion}}"))
	})
	t.Run("adapter", func(t *testing.T) {
		dir := project(t, "adapters/idempotency", read(t, "testdata/adapter/main.go"))
		require.Equal(t, "locks held while the handler runs: 1", run(t, dir))
	})
	t.Run("command", func(t *testing.T) {
		bin := t.TempDir()
		must(t, bin, append(slices.Clone(env), "GOBIN="+bin), "go", "install", command.path()+"@"+query)
		program, server := filepath.Join(bin, "redislock"), redistest.Start(t)
		// The inner call finds the lock that the outer one holds.
		inner := program + " run --try key -- true 2>/dev/null; echo $?"
		require.Equal(t, "75", must(t, bin, []string{"REDIS_URL=redis://" + server.Addr}, program, "run", "key", "--", "sh", "-c", inner))
	})
	t.Run("sums", func(t *testing.T) {
		dir := t.TempDir()
		require.NoError(t, r.extract("HEAD", dir))
		must(t, filepath.Join(dir, string(command)), env, "go", "list", "-deps", ".")
	})
	// These are not compiled a second time: TestModulesBuildAgainstTheirPins does that.
	for _, f := range r.public() {
		if f != library && f != command {
			t.Run(string(f), func(t *testing.T) {
				onlyIfLong(t) // unpacks the whole framework
				project(t, f, fmt.Sprintf("package main\n\nimport _ %q\n\nfunc main() {}\n", f.path()))
			})
		}
	}
}
