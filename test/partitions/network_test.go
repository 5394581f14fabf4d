package partitions

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/platform"
)

const (
	// isolated is set in the environment of a process that runIsolated has started.
	isolated = "REDISLOCK_TEST_ISOLATED"

	// The chain is on the way in, so that a sender gets no error for a packet that is dropped.
	addChain = "add table ip partitions; add chain ip partitions cuts { type filter hook input priority 0; }"
)

// runIsolated runs a parallel subtest in a new process with a network namespace of its own.
func runIsolated(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		if os.Getenv(isolated) != "" {
			setUpNetwork(t)
			test(t)
			return
		}
		t.Parallel()
		for _, probe := range []*exec.Cmd{unshared("ip", "link", "set", "lo", "up"), unshared("nft", addChain)} {
			if out, err := probe.CombinedOutput(); err != nil {
				skipOrFail(t, "needs a network namespace with ip and nft: %v: %v\n%s", probe, err, out)
			}
		}
		self, err := os.Executable()
		require.NoError(t, err)
		cmd := unshared(self, "-test.v", "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$",
			"-stage", fmt.Sprint("-seed=", *seed), fmt.Sprint("-faults=", *faults))
		cmd.Env = append(os.Environ(), isolated+"=1")
		platform.EndWithParent(cmd, syscall.SIGKILL)
		out, err := cmd.CombinedOutput()
		t.Logf("\n%s", out)
		require.NoError(t, err)
	})
}

// unshared returns a command that runs in a new network namespace.
func unshared(command ...string) *exec.Cmd {
	args := []string{"--net"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	return exec.Command("unshare", append(args, command...)...)
}

// setUpNetwork prepares a new namespace, in which no interface is up yet. It refuses any other, such as the host's.
func setUpNetwork(t *testing.T) {
	interfaces, err := net.Interfaces()
	require.NoError(t, err)
	for _, i := range interfaces {
		require.Zero(t, i.Flags&net.FlagUp, "%s is up, so this network namespace is not the test's own", i.Name)
	}
	execute(t, "ip", "link", "set", "lo", "up")
	execute(t, "nft", addChain)
}

// cut drops all packets between two sets of addresses. The test's own connections come from 127.0.0.1, and always pass.
func cut(t *testing.T, sides [2][]string) (heal func()) {
	const rule = "add rule ip partitions cuts ip saddr { %s } ip daddr { %s } drop;"
	a, b := strings.Join(sides[0], ", "), strings.Join(sides[1], ", ")
	execute(t, "nft", fmt.Sprintf(rule+rule, a, b, b, a))
	return func() { execute(t, "nft", "flush chain ip partitions cuts") }
}

func execute(t *testing.T, name string, args ...string) {
	out, err := exec.Command(name, args...).CombinedOutput()
	require.NoError(t, err, "%s %s: %s", name, args, out)
}
