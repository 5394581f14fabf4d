package protocol

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// Redis 7.2.4 passes the Lua number 100000000 on as 1e+8, which is no TTL to it.
// So a script formats every TTL that it computes.
func TestScriptsPassComputedTTLsAsText(t *testing.T) {
	files, err := texts.ReadDir("lua")
	require.NoError(t, err)
	sets, seen := regexp.MustCompile(`(?:'PX'|'PEXPIRE', [^,]+), (.*)`), 0
	for _, file := range files {
		for _, call := range sets.FindAllStringSubmatch(TextOf(file.Name()), -1) {
			// ttl is text from a queue member, and keep.lua formats keepText.
			require.Regexp(t, `^(string\.format\(|(ARGV\[\d+\]|'\d+'|\d{1,7}|ttl|keepText)[,)])`, call[1], file.Name())
			seen++
		}
	}
	require.NotZero(t, seen)
}
