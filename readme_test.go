package redislock_test

import (
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/redistest"
)

func TestReadmeProgramGivesEachProcessItsOwnToken(t *testing.T) {
	runs := redistest.BuildReadme(t, "README.md").StartFive(redistest.Start(t).Addr, "")
	for _, r := range runs {
		require.NoError(t, r.Wait())
	}
	output := redistest.Output(runs...)
	tokens := regexp.MustCompile(`fencing token: \d+`).FindAllString(output, -1)
	slices.Sort(tokens)
	require.Len(t, slices.Compact(tokens), len(runs), output)
}
