package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The worker's README says to copy its folder. The copy cannot import the library's internal packages, or read its files.
func TestWorkerPassesItsTestsInAModuleOfItsOwn(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds and runs another module's tests")
	}
	checkout, err := filepath.Abs(root)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join(checkout, "examples", "worker"))))
	for _, name := range []string{"go.mod", "go.sum"} { // with the library's own versions, nothing is downloaded or compiled again
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(read(t, name).text), 0o600))
	}
	for _, args := range [][]string{
		{"mod", "edit", "-module=example.com/worker", "-require=" + library + "@v0.0.0", "-replace=" + library + "=" + checkout},
		append([]string{"test", "-vet=off"}, redistest.BuildFlags()...),
	} {
		cmd := exec.Command("go", args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "go %s:\n%s", strings.Join(args, " "), out)
	}
}
