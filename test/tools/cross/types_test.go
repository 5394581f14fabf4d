package main

import (
	"os"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestFindsWhatCompilesOnlyOnSomeSystems(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"go.mod":     {Data: []byte("module a")},
		"a.go":       {Data: []byte(`package a; func large() int { return 1 << 40 }`)},
		"a_linux.go": {Data: []byte(`package a; func OnlyLinux() {}`)},
		"a_test.go":  {Data: []byte(`package a_test; import "a"; func use() { a.OnlyLinux() }`)},
	}))
	c := newChecker()
	require.NoError(t, c.check(target{"linux", "amd64", dir}))
	require.ErrorContains(t, c.check(target{"darwin", "amd64", dir}), "undefined: a.OnlyLinux")
	require.ErrorContains(t, c.check(target{"linux", "386", dir}), "overflows")
}
