package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryCallerGetsItsTurnsWithRisingTokens(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	if strconv.IntSize < 64 {
		err := run(t.Context())
		require.ErrorContains(t, err, "32-bit")
		t.Skip(err)
	}
	out, err := os.Create(filepath.Join(t.TempDir(), "out"))
	require.NoError(t, err)
	defer out.Close()
	defer func(stdout *os.File) { os.Stdout = stdout }(os.Stdout)
	os.Stdout = out

	require.NoError(t, run(t.Context()))
	text, err := os.ReadFile(out.Name())
	require.NoError(t, err)
	tokens := regexp.MustCompile(`\b\d{16}\b`).FindAllString(string(text), -1)
	require.True(t, slices.IsSorted(tokens), "%s", text)
	require.Len(t, slices.Compact(tokens), callers*rounds, "%s", text)
}

func TestMalformedURLIsNotPrinted(t *testing.T) {
	t.Setenv("REDIS_URL", "redis://:hunter2/@redis.test")
	require.EqualError(t, run(t.Context()), "REDIS_URL: not a valid URL")
}
