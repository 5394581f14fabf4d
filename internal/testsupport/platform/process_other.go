//go:build unix && !linux

package platform

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

// EndWithParent does nothing on this system: the command outlives a test that crashes.
func EndWithParent(*exec.Cmd, syscall.Signal) {}

func isStopped(pid int) (bool, error) {
	state, err := exec.Command("/bin/ps", "-o", "state=", "-p", strconv.Itoa(pid)).Output()
	if err != nil {
		return false, fmt.Errorf("ps: %w", err)
	}
	return strings.HasPrefix(strings.TrimSpace(string(state)), "T"), nil
}
