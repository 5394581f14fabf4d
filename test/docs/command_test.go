package docs

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// In the architecture page's table of the command, the package begins the row.
func TestFilesOfTheCommandAreWhereTheArchitectureSays(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/architecture.md")
	require.NoError(t, err)
	_, table, _ := strings.Cut(string(page), "\n## The command\n")
	file := regexp.MustCompile("`([a-z_/]+\\.go)`")
	require.Regexp(t, file, table)
	for row := range strings.Lines(table) {
		folder, _, _ := strings.Cut(strings.TrimPrefix(row, "| `"), "`")
		for _, name := range file.FindAllStringSubmatch(row, -1) {
			require.FileExists(t, root+"/cmd/redislock/internal/"+folder+"/"+name[1])
		}
	}
}
