package supervise

import (
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/stretchr/testify/require"
)

// container runs the command that follows as process 1.
const container = "unshare --user --map-root-user --pid --fork --mount-proc --kill-child "

func TestProcess1ReapsOrphansThatAreNotTheCommands(t *testing.T) {
	if out, err := exec.Command("sh", "-c", container+"true").CombinedOutput(); err != nil {
		t.Skipf("no PID namespace can be made here: %v: %s", err, out)
	}
	s, _, client := clitest.Serve(t)
	start := func() *clitest.Process {
		return s.Script(t, "exec "+container+`sh -c 'sleep 599 & exec $REDISLOCK lead key -- sh -c "$0"' "$0"`,
			`trap 'exit 7' TERM; echo ready; sleep 600 & wait`)
	}
	leader := start()
	require.Equal(t, "ready", leader.Line())
	standby := start()
	clitest.AwaitWaiter(t, client, "key")

	var orphans []proc
	for _, p := range []*clitest.Process{leader, standby} {
		clitest.Eventually(t, func() bool {
			for _, member := range families(procIDs(), func(c proc) bool { return c.id == p.Cmd.Process.Pid }) {
				name, _ := os.ReadFile("/proc/" + strconv.Itoa(member.id) + "/cmdline")
				if string(name) == "sleep\x00599\x00" {
					orphans = append(orphans, member)
					return true
				}
			}
			return false
		}, "the orphan runs")
	}
	for _, orphan := range orphans {
		require.NoError(t, syscall.Kill(orphan.id, syscall.SIGKILL))
		clitest.Eventually(t, func() bool { _, there := readProc(orphan.id); return !there }, "it is reaped")
	}
	require.NoError(t, syscall.Kill(orphans[0].parent, syscall.SIGTERM))
	require.Equal(t, 7, leader.Code())
	require.Equal(t, "ready", standby.Line())
}
