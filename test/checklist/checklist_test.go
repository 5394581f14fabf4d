package checklist

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var page = strings.ReplaceAll(`
## Checklist for production

In 'redis.conf':

'''
a 1
# Sentinel and Cluster only:
b 2
# Sentinel only:
c 3
# Cluster only:
d 4
'''

In 'sentinel.conf':

'''
sentinel e main 5
'''
`, "'", "`")

func TestEachTopologyGetsItsLines(t *testing.T) {
	c, err := parse(page)
	require.NoError(t, err)
	require.Equal(t, Checklist{
		Standalone:   Settings{"a": "1"},
		Sentinel:     Settings{"a": "1", "b": "2", "c": "3"},
		Cluster:      Settings{"a": "1", "b": "2", "d": "4"},
		SentinelConf: Settings{"e": "5"},
	}, c)
}

func TestWhatIsNotUnderstoodIsAnError(t *testing.T) {
	for old, changed := range map[string]string{
		"Checklist for production": "Checklist",
		"# Cluster only:":          "# Cluster:",
		"a 1":                      "a",
		"sentinel.conf":            "another file",
		"e main 5":                 "e 5",
	} {
		_, err := parse(strings.Replace(page, old, changed, 1))
		require.Error(t, err, changed)
	}
}

func TestTheManualIsUnderstood(t *testing.T) {
	_, err := Read("../../docs/redis.md")
	require.NoError(t, err)
}
