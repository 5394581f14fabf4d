package suite

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// This file runs the library on real programs that are not Redis. test/compat/servers/run.sh installs them.

// startOther starts the program that REDISLOCK_TEST_PROGRAM names, if it is the given one, and returns its address.
// config makes the text of its configuration file.
func startOther(t *testing.T, name, flag string, config func(port, dir string) string, args ...string) (addr string) {
	program := os.Getenv("REDISLOCK_TEST_PROGRAM")
	if filepath.Base(program) != name {
		t.Skip("test/compat/servers/run.sh runs it, with " + name)
	}
	addr, port := harness.FreeAddr(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "config")
	require.NoError(t, os.WriteFile(file, []byte(config(port, dir)), 0o600))
	cmd := exec.Command(program, append(args, flag, file)...)
	platform.EndWithParent(cmd, syscall.SIGKILL)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	harness.Eventually(t, name+" listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return addr
}

// at returns the topology of a single address.
func at(t *testing.T, addr string) *topology {
	on := &topology{globalOrder: true, tokens: true}
	on.connectsBy(func() redis.UniversalClient { return redis.NewClient(&redis.Options{Addr: addr}) })
	on.looksBy(t, on.connect()[0])
	return on
}

// Its scripts cannot count subscribers, and it has no keyspace events.
func TestOtherServerKvrocks(t *testing.T) {
	var names []string
	for _, s := range suite {
		if s.name != "DeadWaiters" && s.name != "DeletionIsTold" {
			names = append(names, s.name)
		}
	}
	at(t, startOther(t, "kvrocks", "-c", func(port, dir string) string {
		return fmt.Sprintf("bind 127.0.0.1\nport %s\ndir %s\n", port, dir)
	})).runOnly(t, names...)
}

func TestOtherServerHAProxy(t *testing.T) {
	at(t, startOther(t, "haproxy", "-f", func(port, _ string) string {
		return fmt.Sprintf("global\n maxconn 400\nlisten redis\n mode tcp\n bind 127.0.0.1:%s\n server master %s\n"+
			" timeout connect 5s\n timeout client 1m\n timeout server 1m\n", port, redistest.Start(t).Addr)
	})).run(t)
}

// It hangs up on the HELLO with which go-redis begins every connection.
func TestOtherServerTwemproxy(t *testing.T) {
	_, statistics := harness.FreeAddr(t)
	on := at(t, startOther(t, "nutcracker", "-c", func(port, _ string) string {
		return fmt.Sprintf("locks:\n  listen: 127.0.0.1:%s\n  redis: true\n  servers:\n   - %s:1\n", port, redistest.Start(t).Addr)
	}, "--stats-addr", "127.0.0.1", "--stats-port", statistics, "--output", filepath.Join(t.TempDir(), "log")))
	m, err := redislock.NewLockManager(on.nodes[0], polls...)
	require.NoError(t, err)
	defer m.Close()
	_, err = m.TryLock(ctx, "key", time.Minute)
	require.ErrorContains(t, err, "twemproxy")
}
