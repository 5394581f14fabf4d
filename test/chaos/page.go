package main

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
)

// writePage puts the text into a page, between the marks of the command that writes it: in
// place of what is there, and nothing else changes.
func writePage(path, command, text string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	begin, end := "<!-- written by "+command+": begin -->\n", "<!-- written by "+command+": end -->\n"
	before, rest, found := strings.Cut(string(page), begin)
	_, after, found2 := strings.Cut(rest, end)
	if !found || !found2 {
		return fmt.Errorf("%s lacks the marks %q and %q", path, begin, end)
	}
	return os.WriteFile(path, []byte(before+begin+text+end+after), 0o644)
}

// origin says, in one sentence, which commit is being measured, and on what.
func origin() string {
	commit := "unknown"
	if out, err := exec.Command("git", "describe", "--always", "--dirty").Output(); err == nil {
		commit = strings.TrimSpace(string(out))
	}
	return fmt.Sprintf("Commit `%s`, %s, %s/%s, %d cores.", commit, runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU())
}
