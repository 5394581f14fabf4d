//go:build unix

package clitest

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func AwaitWaiter(t *testing.T, client *redis.Client, key string) {
	t.Helper()
	Eventually(t, func() bool { return client.ZCard(t.Context(), "redislock:queue:{"+key+"}").Val() == 1 }, "it waits")
}

// DocumentedUser pastes the ACL command of the manual into redis-cli, and returns the site of that user.
func DocumentedUser(t *testing.T, server *redistest.Server) Site {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/redis.md")
	require.NoError(t, err)
	cli := exec.Command("redis-cli", "-u", "redis://"+server.Addr)
	cli.Stdin = strings.NewReader(regexp.MustCompile("ACL SETUSER locker [^`]*").FindString(string(page)))
	said, err := cli.CombinedOutput()
	require.NoError(t, err)
	require.Equal(t, "OK\n", string(said))
	return Site("redis://locker:secret@" + server.Addr)
}

func AwaitReplicas(t *testing.T, master *redis.Client, n int) {
	t.Helper()
	Eventually(t, func() bool { return strings.Count(master.Info(t.Context(), "replication").Val(), "state=online") == n }, "the replicas are counted")
}

// Stubborn is a command that ignores SIGTERM, with a child that does so too.
const Stubborn = `trap '' TERM; exec 9>"$0"; sh -c 'echo ready; while :; do sleep 0.1; done' & while :; do sleep 0.1; done`
