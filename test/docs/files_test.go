package docs

import (
	"path"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFilesThatTheDocsNameExist(t *testing.T) {
	there := make(map[string]bool)
	for _, f := range files(t, "*.go", "*.lua", "*.pml") {
		there[path.Base(f.name)] = true
	}
	named := regexp.MustCompile("`([a-z_/]+\\.(?:go|lua|pml))`")
	for _, page := range append(manual(t), read(t, "internal/README.md")) {
		for _, name := range find(named, page.text) {
			require.True(t, there[path.Base(name)], "%s names %s", page.name, name)
		}
	}
}
