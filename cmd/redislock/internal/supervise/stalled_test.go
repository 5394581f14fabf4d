//go:build unix

package supervise

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// stalled starts redislock with a full pipe as its standard error. logs reads that pipe up to a line that has the text.
func stalled(t *testing.T, s clitest.Site, args ...string) (p *clitest.Process, logs func(text string)) {
	t.Helper()
	read, write, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { read.Close() })
	defer write.Close()
	descriptor := int(write.Fd())
	require.NoError(t, syscall.SetNonblock(descriptor, true))
	for err == nil {
		_, err = syscall.Write(descriptor, []byte("\n"))
	}
	require.ErrorIs(t, err, syscall.EAGAIN)
	require.NoError(t, syscall.SetNonblock(descriptor, false))

	cmd := exec.Command("sh", append([]string{"-c", `exec $REDISLOCK "$@" 2>&3`, "sh"}, args...)...)
	cmd.ExtraFiles = []*os.File{write}
	return s.Launch(t, cmd), func(text string) {
		t.Helper()
		require.NoError(t, read.SetReadDeadline(time.Now().Add(clitest.Within)))
		for lines := bufio.NewScanner(read); !strings.Contains(lines.Text(), text); {
			require.True(t, lines.Scan(), "the log lacks %q", text)
		}
	}
}

func TestAStalledLogHoldsUpNoRelease(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for _, command := range []string{"run", "lead"} {
		p, logs := stalled(t, s, command, "--ttl", "1h", "--leftover-wait", "50ms", "key", "-c", unending+" & echo done")
		require.Equal(t, "done", p.Line())
		clitest.Eventually(t, func() bool { return clitest.Free(t, client, "key") }, "the key is free")
		logs(errLeftovers.Error())
		p.Output(exit.Unfinished)
	}
}

func TestAStalledLogHoldsUpNoNewTerm(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p, logs := stalled(t, s, "lead", "--ttl", "1h", "key", "-c", "echo leading; exec sleep 100")
	require.Equal(t, "leading", p.Line())
	s.Output(t, 0, "break", "--yes", "key")
	require.Equal(t, "leading", p.Line())
	logs(ErrTermOver.Error())
}
