//go:build unix

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

func TestLeadExitsOnlyAfterTerminationSignals(t *testing.T) {
	s, _, client := clitest.Serve(t)
	for name, sig := range map[string]syscall.Signal{"HUP": syscall.SIGHUP, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM} {
		p := s.Start(t, "lead", "--ttl", "6s", name, "--", "sh", "-c", `trap 'echo handled; trap - TERM' $0; echo started; while :; do sleep 0.05 & wait; done`, name)
		require.Equal(t, "started", p.Line())
		p.Signal(sig)
		require.Equal(t, "handled", p.Line())
		require.NoError(t, client.Del(t.Context(), name).Err())
		if sig == syscall.SIGTERM {
			require.Empty(t, p.Output(exit.Signal+int(sig)))
		} else {
			require.Equal(t, "started", p.Line(), name)
		}
	}
}

func TestNestedRunOnTheSameKeyDoesNotHang(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, line := range []string{
		"run a -- $REDISLOCK run a", "run a -- $REDISLOCK run b -- $REDISLOCK lead a", "run -s a -- $REDISLOCK run a",
	} {
		p := s.Script(t, "$REDISLOCK "+line+" -- echo ran")
		require.Empty(t, p.Output(exit.NotAcquired), line)
		require.Contains(t, p.ErrOut.String(), "that started this one")
	}
	require.Equal(t, "ran\n", s.Script(t, "$REDISLOCK run -s a -- $REDISLOCK run -s a -- echo ran").Output(0))
}

func TestReadersAndPermitsShareAKey(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for key, flag := range map[string]string{"catalog": "--shared", "exports": "--permits=2"} {
		for range 2 {
			require.Equal(t, "ready", s.Start(t, "run", flag, key, "--", "sh", "-c", "echo ready; exec sleep 100").Line())
		}
		s.Output(t, exit.NotAcquired, "try", key, "--", "true")
	}
	s.Output(t, 0, "try", "-s", "catalog", "--", "true")
	s.Output(t, exit.NotAcquired, "try", "--permits", "2", "exports", "--", "true")
	s.Output(t, exit.NotAcquired, "run", "-w", "1", "--permits", "2", "exports", "--", "true")
	s.Output(t, exit.Usage, "run", "--permits", "3", "exports", "--", "true")
	require.Regexp(t, `\n(catalog +shared +sh .*\n){2}(exports +2 of 2 permits +sh .*\n){2}$`, s.Output(t, 0, "ls"))
}

func TestTheConfigurationIsChangedOnlyOnRequestAndThatIsLogged(t *testing.T) {
	s, _, client := clitest.Serve(t)
	const setting = "notify-keyspace-events"
	current := func() string { return client.ConfigGet(t.Context(), setting).Val()[setting] }
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	s.Output(t, exit.NotAcquired, "run", "--wait", "3s", "key", "--", "true")
	require.Empty(t, current())

	log := filepath.Join(t.TempDir(), "log")
	s.Script(t, `exec $REDISLOCK run --keyspace-events auto key -- true 2>"$0"`, log)
	clitest.Eventually(t, func() bool {
		text, _ := os.ReadFile(log)
		return strings.Contains(string(text), "--keyspace-events auto")
	}, "it tells")
	require.NotEmpty(t, current())
}

// The lock is lost before its caller is told, and by then another has the key.
func TestALockThatWasLostAtOnceIsNoConflict(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	lock := m.Lock(t.Context(), "key", time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock))
	<-lock.Settled()
	s.Output(t, 0, "break", "--yes", "key")
	clitest.Eventually(t, func() bool { return lock.Err() != nil }, "the manager learns of the loss")
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	err = lock.Wait().Err
	require.ErrorIs(t, err, redislock.ErrNotAcquired)

	withE0 := &claim{conflict: 0}
	require.Equal(t, &exit.Error{Code: exit.Lost, Err: err}, failure(withE0.notAcquired(t.Context(), m, "key", connect.Replication{}, err)))
}

// Redis answers again by the time the exit code is chosen, and the key is taken, perhaps by the call's own late grant.
func TestErrorWithoutAHolderIsNoConflict(t *testing.T) {
	_, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	_, err = m.TryLock(t.Context(), "key", time.Hour)
	require.NoError(t, err)

	withE0 := &claim{try: true, conflict: 0}
	for code, err := range map[int]error{
		exit.Unreachable: fmt.Errorf("%w: %w", redislock.ErrNotAcquired, redislock.ErrUnavailable),
		exit.NotAcquired: fmt.Errorf("%w: nobody has won the vote", redislock.ErrNotAcquired),
	} {
		require.Equal(t, &exit.Error{Code: code, Err: err}, failure(withE0.notAcquired(t.Context(), m, "key", connect.Replication{}, err)))
	}
}

func TestKeyspaceFlagsOfAnotherApplicationAreLeftAlone(t *testing.T) {
	const setting = "notify-keyspace-events"
	s, _, client := clitest.Serve(t, "--"+setting, "Ex")
	clitest.Says(t, clitest.Findings(t, s, 0)["keyspace events"], clitest.OK, `lacks "Kge"`, "CONFIG SET notify-keyspace-events xEKge", "Another application")
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	s.Output(t, exit.NotAcquired, "run", "--keyspace-events", "auto", "--wait", "3s", "key", "--", "true")
	require.Equal(t, "xE", client.ConfigGet(t.Context(), setting).Val()[setting])
}
