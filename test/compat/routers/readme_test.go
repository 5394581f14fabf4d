package routers

import (
	"os"
	"regexp"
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

// layoutIn returns what follows the imports of a file.
func layoutIn(t *testing.T, name string) string {
	t.Helper()
	_, layout, found := strings.Cut(read(t, name), "\n)\n\n")
	require.True(t, found, name)
	return layout
}

func TestReadmeShowsTheTestedLayouts(t *testing.T) {
	readme := read(t, "../../../adapters/idempotency/README.md")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(readme, -1)
	require.Len(t, blocks, 3)
	_, afterMain, _ := strings.Cut(blocks[0][1], "\n}\n\n")
	require.Equal(t, layoutIn(t, "nethttp_test.go"), afterMain)
	require.Equal(t, layoutIn(t, "echo4_test.go"), blocks[1][1])
	require.Equal(t, layoutIn(t, "gin_test.go"), blocks[2][1])

	echo5 := strings.Replace(blocks[1][1], "newEcho", "newEcho5", 1)
	changes := regexp.MustCompile("`([^`]+)`\\s+becomes\\s+`([^`]+)`").FindAllStringSubmatch(readme, -1)
	for _, change := range changes {
		echo5 = strings.ReplaceAll(echo5, change[1], change[2])
	}
	require.Equal(t, layoutIn(t, "echo5_test.go"), echo5)
}
