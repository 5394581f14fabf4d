package supervise

import (
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
)

// isStep reports whether a leftover may be doing the job's work, so that the job fails if it is terminated. all lists
// the leftovers.
func isStep(p descendant, all []descendant) bool {
	if !p.orphan {
		return !p.apart // a daemon's children, such as gpg-agent's scdaemon, belong to it
	}
	if p.name == "sleep" {
		return false // what is left of a killed timer: nothing follows it
	}
	// su, runuser and setsid give real work a session too. The xz of dump > >(xz) differs from a daemon by the pipe that
	// the job has made for it. A pipe that was given to redislock, as by cron, tells nothing: anybody may inherit it.
	input := pipeAt(p.id, 0)
	if p.apart && (input == "" || input == pipeAt(os.Getpid(), 0)) {
		return false
	}
	return input == "" || !slices.ContainsFunc(all, func(daemon descendant) bool {
		return daemon.apart && daemon.orphan && serves(p.id, input, daemon.id)
	})
}

// serves reports whether a process gets its input from a daemon and answers it through another pipe, as the ProxyCommand
// of ssh's master does. A pipe of which both have both ends, such as that of make -j, is no answer.
func serves(id int, input string, daemon int) bool {
	theirs := pipesOf(daemon)
	if theirs[input] != writeEnd {
		return false
	}
	for pipe, ends := range pipesOf(id) {
		if ends == writeEnd && theirs[pipe] == readEnd {
			return true
		}
	}
	return false
}

// The ends of a pipe, as the permissions of its link in /proc/ID/fd show them.
const readEnd, writeEnd fs.FileMode = 0o400, 0o200

func descriptorsOf(id int) string { return "/proc/" + strconv.Itoa(id) + "/fd/" }

// pipeAt names the pipe that a process has open as fd. It returns "" for anything else, or if this process may not look.
func pipeAt(id, fd int) string {
	if target, _ := os.Readlink(descriptorsOf(id) + strconv.Itoa(fd)); strings.HasPrefix(target, "pipe:") {
		return target
	}
	return ""
}

// pipesOf returns the ends that a process has open of each pipe.
func pipesOf(id int) map[string]fs.FileMode {
	pipes := make(map[string]fs.FileMode)
	for _, fd := range idsIn(descriptorsOf(id)) {
		if pipe := pipeAt(id, fd); pipe != "" {
			if link, err := os.Lstat(descriptorsOf(id) + strconv.Itoa(fd)); err == nil {
				pipes[pipe] |= link.Mode() & (readEnd | writeEnd)
			}
		}
	}
	return pipes
}
