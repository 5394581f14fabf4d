package redistest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// VetReadme fails the test if the first program in the README.md of its folder does not compile,
// or go vet complains of it. With the race detector, since what its tests are built of is then compiled already.
// With -short the program is only compiled, as go vet reads the source of all that it imports.
func VetReadme(t testing.TB) {
	t.Helper()
	page, err := os.ReadFile("README.md")
	must(t, err)
	program := regexp.MustCompile("(?s)```go\n(.*?)```").FindSubmatch(page)
	if program == nil {
		t.Fatal("README.md has no program")
	}
	file := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(file, program[1], 0o600))
	args := []string{"vet", "-race", file}
	if testing.Short() {
		args = []string{"list", "-race", "-export", file}
	}
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
