//go:build unix && !linux

package supervise

import (
	"context"
	"syscall"
)

// descendants knows of no process here: only the command's process group is within reach.
type descendants struct{}

func commandAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

func trackDescendants(_, _ int) *descendants { return &descendants{} }

func nameAtExit(int) string { return "" }

func (*descendants) list() []descendant { return nil }

func isStep(descendant, []descendant) bool { return true }

func (*descendants) killGroups() {}

func (*descendants) close() {}

func (*descendants) disown() {}

func (*Job) reapOrphans(context.Context) {}

func renameGuard() {}

func killAbandoned(_, group int, _ string) { _ = kill(-group, syscall.SIGKILL) }
