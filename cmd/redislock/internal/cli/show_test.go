//go:build unix

package cli

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/ui/survey"
	"github.com/stretchr/testify/require"
)

func TestHolderAndWaitersAreShown(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	require.NoError(t, err)
	defer m.Close()

	watch := s.Start(t, "--json", "watch", "--every", "10ms", "order:42")
	var seen survey.State
	next := func() survey.State {
		seen = survey.State{}
		require.NoError(t, json.Unmarshal([]byte(watch.Line()), &seen))
		return seen
	}
	require.True(t, next().Free)

	lock, err := m.Acquire(t.Context(), "order:42", time.Minute, redislock.WithNote(map[string]string{"job": "a\x1b[2Jb"}))
	require.NoError(t, err)
	require.Equal(t, "billing", next().Holders[0].Owner)
	waiter := m.Lock(t.Context(), "order:42", time.Minute)
	require.Equal(t, 1, next().Waiting)
	require.Equal(t, "billing", seen.Queue[0].Owner)
	require.Nil(t, seen.Queue[0].Left)

	text := s.Output(t, 0, "inspect", "order:42")
	require.Contains(t, text, "order:42: held, exclusive; 1 waiting")
	require.Contains(t, text, `job="a\x1b[2Jb"`, "what others have written does nothing to the terminal")
	require.NotContains(t, text+s.Output(t, 0, "--json", "inspect", "order:42"), lock.Value())

	require.NoError(t, client.Set(t.Context(), "other", "x", 0).Err())
	require.Contains(t, s.Output(t, 0, "inspect", "other"), "(another program)")
	require.Contains(t, s.Output(t, 0, "inspect", "nobody's"), "free; 0 waiting")

	lines := strings.Split(s.Output(t, 0, "ls"), "\n")
	require.Len(t, lines, 3)
	require.Regexp(t, `^order:42 +exclusive +billing .* 1 +\d+s$`, lines[1])
	require.Empty(t, s.Output(t, 0, "--json", "ls", "order:7*"))
	var listed survey.State
	require.NoError(t, json.Unmarshal([]byte(s.Output(t, 0, "--json", "ls", "order:4*")), &listed))
	require.Equal(t, "order:42", listed.Key)
	require.InDelta(t, 50, *listed.Holders[0].Left, 10)

	require.NoError(t, lock.Unlock())
	require.True(t, waiter.Wait().OK())
	require.Zero(t, next().Waiting)
	require.NoError(t, waiter.Unlock())
	watch.Signal(syscall.SIGINT)
	require.Equal(t, exit.Signal+int(syscall.SIGINT), watch.Code())
}

func TestTopologies(t *testing.T) {
	t.Parallel()
	s := clitest.Nowhere(t) // which --url overrides
	check := func(t *testing.T, role string, args ...string) {
		t.Helper()
		require.Equal(t, "7\n", s.Output(t, 0, append(args, "run", "key", "--", "echo", "7")...))
		require.Contains(t, s.Output(t, 0, append(args, "inspect", "key")...), "free")
		require.Empty(t, s.Output(t, 0, append(args, "--json", "ls")...))
		all := clitest.Findings(t, s, 0, args...)
		require.Equal(t, clitest.OK, all["handover"].Level, "%+v", all)
		require.Contains(t, all["role"].Text, role)
		require.Contains(t, all["role"].Server, "127.0.0.1:")
	}
	t.Run("quorum", func(t *testing.T) {
		t.Parallel()
		args := []string{"--quorum"}
		for range 3 {
			args = append(args, "--url", "redis://"+redistest.Start(t).Addr)
		}
		check(t, "without replicas", args...)
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		cluster := redistest.StartCluster(t, 3, 0)
		check(t, "without replicas", "--cluster", "--url", "redis://"+cluster.Addrs()[0], "--url", "redis://"+cluster.Addrs()[1])
	})
	t.Run("sentinel", func(t *testing.T) {
		t.Parallel()
		sentinels := redistest.StartPatientSentinels(t, 1, 1).Sentinels
		args := []string{"--sentinel", sentinels.Name, "--url", "redis://" + sentinels.Addrs()[0]}
		check(t, "replicas (1)", args...)
		check(t, "replicas (1)", append(args, "--failover-cluster")...)
	})
}
