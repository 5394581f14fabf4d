package main

import (
	"flag"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// format0 is the first release. It has one kind of lock, and an older format in Redis.
const format0 = "8fb6be4"

// previous is the latest release. Only its processes share a queue with those of the checkout.
const previous = "c00b2994"

// format1 lists the releases that have today's format, the oldest first.
var format1 = []string{
	"8db097d", "48f6ff0", "00dfb2a", "b8fc86c", "997c68e", "88189bc", "37b0316b", "c3c465bb", "c9e1fba9", "b4a06f1a", "d84456e2", "2185a699",
	"4a4f954f", "dd460ab4", "4050c60f", "6342281b", "a4310bf3", "1930e616", previous,
}

// releases lists all of them.
var releases = append([]string{format0}, format1...)

var long = flag.Bool("long", false, "also test the older releases, which take half an hour to compile, all installations, and this tool")

// onlyIfLong leaves a test to make every-release.
func onlyIfLong(t *testing.T) {
	t.Helper()
	if !*long {
		t.Skip("needs -long")
	}
}

// tested returns those of the commits that this run tests against: the previous release, or all with -long.
func tested(commits []string) []string {
	if *long {
		return commits
	}
	return []string{previous}
}

// patience is a time that only a hang reaches.
const patience = time.Minute

// checkout returns the repository that the tests are part of.
func checkout(t *testing.T) *repository {
	t.Helper()
	if testing.Short() {
		t.Skip("builds whole modules, which is too slow for -short")
	}
	r, err := open(".", io.Discard)
	require.NoError(t, err)
	return r
}

// must runs a program that has to succeed, and returns what it prints.
func must(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	out, err := output(dir, env, name, args...)
	require.NoError(t, err)
	return out
}

func write(t *testing.T, name, text string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

// released returns a directory with the files of a release or a pin. It is in the user's cache, because Go's build cache
// knows a package by its directory.
func released(t *testing.T, commit string) string {
	t.Helper()
	r := checkout(t)
	hash, err := r.git("rev-parse", "--verify", commit+"^{commit}")
	require.NoError(t, err, "this test needs the whole history: git fetch --unshallow")
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	dir := filepath.Join(cache, "redislock-releases", hash)
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	require.NoError(t, os.MkdirAll(filepath.Dir(dir), 0o755))
	temp, err := os.MkdirTemp(filepath.Dir(dir), "partial-")
	require.NoError(t, err)
	defer os.RemoveAll(temp)
	require.NoError(t, r.extract(hash, temp))
	if err := os.Rename(temp, dir); err != nil {
		require.DirExists(t, dir, "%v", err) // another process may have been faster
	}
	return dir
}

// publicPackages returns the packages of a module that other modules can import.
func publicPackages(t *testing.T, dir string) (packages []string) {
	t.Helper()
	const format = `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`
	for name := range strings.FieldsSeq(must(t, dir, nil, "go", "list", "-f", format, "./...")) {
		if !strings.Contains(name+"/", "/internal/") {
			packages = append(packages, name)
		}
	}
	return packages
}
