package partitions

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/checklist"
)

const port = "6379"

// A machine is a server or a Sentinel with an address of its own. Package redisserver has all on one address, and
// changes settings that decide a failover.
type machine struct {
	ip, addr string
	args     []string
	cmd      *exec.Cmd
	client   *redis.Client
}

func needRedis7(t *testing.T) {
	redistest.NeedServer(t)
	version, err := exec.Command("redis-server", "--version").Output()
	require.NoError(t, err)
	if regexp.MustCompile(` v=[1-6]\.`).Match(version) {
		skipOrFail(t, "needs Redis 7 or newer, for bind-source-addr: %s", version)
	}
}

// newMachine starts a redis-server with its defaults, but for its address, its folder and the given configuration.
func newMachine(t *testing.T, ip, config string, args ...string) *machine {
	dir := t.TempDir()
	file := filepath.Join(dir, "redis.conf")
	own := lines(checklist.Settings{"bind": ip, "bind-source-addr": ip, "port": port, "protected-mode": "no", "dir": dir, "logfile": "log"})
	require.NoError(t, os.WriteFile(file, []byte(own+config), 0o600))
	m := &machine{ip: ip, addr: net.JoinHostPort(ip, port), args: append([]string{file}, args...)}
	m.client = redis.NewClient(&redis.Options{Addr: m.addr, Protocol: 2})
	t.Cleanup(func() {
		_ = m.client.Close()
		m.kill()
		if t.Failed() {
			log, _ := os.ReadFile(filepath.Join(dir, "log"))
			t.Logf("the log of %s:\n%s", ip, log)
		}
	})
	m.start(t)
	return m
}

// lines formats settings for redis.conf.
func lines(settings checklist.Settings) (config string) {
	for name, value := range settings {
		config += fmt.Sprintf("%s %q\n", name, value)
	}
	return config
}

func (m *machine) start(t *testing.T) {
	m.cmd = exec.Command("redis-server", m.args...)
	m.cmd.Stderr = os.Stderr // where it complains about its configuration
	platform.EndWithParent(m.cmd, syscall.SIGKILL)
	require.NoError(t, m.cmd.Start())
	await(t, func() error { return m.says("PONG", "ping") })
}

func (m *machine) kill() {
	if m.cmd.Process != nil {
		_ = m.cmd.Process.Kill()
		_ = m.cmd.Wait()
	}
}

// says returns an error unless the reply to a command matches a pattern.
func (m *machine) says(pattern string, command ...any) error {
	reply, err := m.client.Do(context.Background(), command...).Result()
	if err != nil {
		return fmt.Errorf("%s, %v: %w", m.ip, command, err)
	}
	if !regexp.MustCompile(pattern).MatchString(fmt.Sprint(reply)) {
		return fmt.Errorf("%s, %v: no %q in %v", m.ip, command, pattern, reply)
	}
	return nil
}
