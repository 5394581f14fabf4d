package supervise

import (
	"context"
	"os"
	"syscall"
	"time"
)

// reapOrphans does the duty of process 1, if this is one, until ctx ends. The first process of a container inherits
// what health checks and other visitors leave behind. Their zombies would use up the container's process IDs.
func (j *Job) reapOrphans(ctx context.Context) {
	for os.Getpid() == 1 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
		for _, id := range procIDs() {
			if p, _ := readProc(id); p.zombie && p.parent == 1 && id != j.guard.cmd.Process.Pid && !j.signals.isCommand(id) {
				_, _ = syscall.Wait4(id, nil, syscall.WNOHANG, nil)
			}
		}
	}
}

// isCommand reports whether a process is the command, whose exit status its group waits for. A command that is being
// started counts too.
func (s *Switchboard) isCommand(id int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.group != nil && s.group.id == id
}
