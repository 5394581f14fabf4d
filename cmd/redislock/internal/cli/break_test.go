//go:build unix

package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/ui/survey"
	"github.com/stretchr/testify/require"
)

func TestBreakPrintsThePreviousHolder(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	require.NoError(t, err)
	defer m.Close()
	hold := func() *redislock.Lock {
		lock, err := m.Acquire(t.Context(), "order:42", time.Hour)
		require.NoError(t, err)
		return lock
	}

	require.Empty(t, s.Output(t, exit.NotAcquired, "break", "--yes", "order:42"), "nobody holds it")
	lock := hold()
	require.Contains(t, s.Output(t, exit.NotAcquired, "break", "order:42"), "billing", "nobody answers")
	require.NoError(t, lock.Err())
	info, err := m.Inspect(t.Context(), "order:42")
	require.NoError(t, err)
	seen := info.Holders[0].ID
	require.Contains(t, s.Output(t, 0, "break", "--yes", "--reason", "it hangs", "order:42"), "order:42 was taken away from billing")
	select {
	case <-lock.Done():
	case <-time.After(time.Minute):
		t.Fatal("the holder does not hear of it")
	}
	require.ErrorIs(t, lock.Err(), redislock.ErrBroken)
	require.ErrorContains(t, lock.Err(), "it hangs")

	lock = hold()
	require.Empty(t, s.Output(t, exit.NotAcquired, "break", "order:42", seen), "it is another's by now")
	require.NoError(t, lock.Extend(t.Context(), time.Hour))
	info, err = m.Inspect(t.Context(), "order:42")
	require.NoError(t, err)
	var said struct {
		Key    string
		Broken survey.Party
	}
	require.NoError(t, json.Unmarshal([]byte(s.Output(t, 0, "--json", "break", "order:42", info.Holders[0].ID)), &said))
	require.Equal(t, []string{"order:42", "billing"}, []string{said.Key, said.Broken.Owner})

	for range 2 {
		require.NoError(t, m.RLock(t.Context(), "order:42", time.Hour).Wait().Err)
	}
	require.Empty(t, s.Output(t, exit.Usage, "break", "--yes", "order:42"), "which of them?")
}

func TestBreakGivesRunAGracePeriodAndNamesTheBreaker(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for _, mode := range []string{"--exclusive", "--shared", "--permits=1"} {
		file := filepath.Join(t.TempDir(), "done")
		old := s.Start(t, "run", mode, "--ttl", "3m", "--grace", "1m", "key", "--", "sh", "-c",
			`trap 'sleep 1; echo finished >"$0"; exit' TERM; echo ready; while :; do sleep 0.05; done`, file)
		old.Line()
		clitest.Eventually(t, func() bool { return strings.Contains(s.Output(t, 0, "inspect", "key"), "grace=1m") }, "it has told its grace")
		require.Contains(t, s.Output(t, 0, "--json", "inspect", "key"), `"owner":"sh"`)
		next := s.Start(t, "run", "key", "--", "cat", file)
		clitest.Eventually(t, func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }, "it waits")
		s.Output(t, 0, "break", "--yes", "key")
		require.Equal(t, "finished\n", next.Output(0), "and long before the minute is over")
		old.Output(exit.Lost)
		host, err := os.Hostname()
		require.NoError(t, err)
		require.Contains(t, old.ErrOut.String(), "@"+host)
	}
}

func TestAMinimumHoldIsShownAndCanBeEnded(t *testing.T) {
	s, _, client := clitest.Serve(t)
	s.Output(t, 0, "try", "--min-hold", "1d", "key", "--", "true")
	refused := s.Start(t, "try", "key", "--", "true")
	refused.Output(exit.NotAcquired)
	require.Contains(t, refused.ErrOut.String(), "it is in a minimum hold")
	next := s.Start(t, "run", "key", "--", "echo", "ran")
	clitest.Eventually(t, func() bool { return client.ZCard(t.Context(), "redislock:queue:{key}").Val() == 1 }, "it waits")
	require.Regexp(t, `\nkey +min-hold +\(nobody\) +- +- +2[34]h\S+ +1 +-\n`, s.Output(t, 0, "ls"))
	require.Regexp(t, `key: in a minimum hold, free in 2[34]h\S+; 1 waiting`, s.Output(t, 0, "inspect", "key"))
	top := s.Start(t, "top")
	top.Line()
	top.Line()
	require.Regexp(t, `^1 +- +2[34]h\S+ +key +min-hold`, top.Line())
	s.Output(t, exit.NotAcquired, "break", "key") // nobody answers
	require.Equal(t, "the minimum hold of key was ended\n", s.Output(t, 0, "break", "-y", "key"))
	require.Equal(t, "ran\n", next.Output(0))
}
