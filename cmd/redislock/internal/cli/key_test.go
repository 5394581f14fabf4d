//go:build unix

package cli

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/redislock/redislock/ui/survey"
	"github.com/stretchr/testify/require"
)

func TestMistypedKeyGetsAHint(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client, redislock.WithPrefix("shop:lock:"), redislock.WithOwner("shop"))
	require.NoError(t, err)
	defer m.Close()
	long := strings.Repeat("k", 300)
	for _, key := range []string{"order:42", "a\nb", long} {
		_, err := m.TryLock(t.Context(), key, time.Hour)
		require.NoError(t, err)
	}
	const hint = `"shop:lock:order:42" is taken: if the service uses WithPrefix, add --prefix "shop:lock:"`
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"inspect", "order:42"}, 0, hint},
		{[]string{"ls", "order:*"}, 0, hint},
		{[]string{"break", "-y", "order:42"}, exit.NotAcquired, hint},
		{[]string{"inspect", "order:*"}, 0, "use redislock ls"},
		{[]string{"inspect", "shop:lock:order:42\r"}, 0, "a CR"},
		{[]string{"inspect", "--prefix", "shop:lock:", "shop:lock:order:42"}, 0, "prefix twice"},
		{[]string{"inspect", "--prefix", "shop:lock:", "order:42"}, 0, "shop:lock:order:42: held"},
		{[]string{"ls", "--prefix", "shop:lock:", "order:*"}, 0, "\nshop:lock:order:42 "},
		{[]string{"inspect", survey.Display("shop:lock:a\nb")}, 0, ": held"},
		{[]string{"inspect", "--prefix", "shop:", survey.Display("shop:lock:" + long)}, 0, ": held"},
		{[]string{"break", "shop:lock:order:42", strconv.Itoa(os.Getpid())}, exit.NotAcquired, "not an ID"},
		{[]string{"break", "-y", "--prefix", "shop:lock:", "order:42"}, 0, "shop:lock:order:42 was taken away"},
	} {
		p := s.Start(t, c.args...)
		require.Contains(t, p.Output(c.code)+p.ErrOut.String(), c.says, "%q", c.args)
	}
	for _, args := range [][]string{{"--json", "inspect", "a\nb"}, {"-q", "inspect", "a\nb"}, {"inspect", "unrelated"}} {
		cmd := s.Start(t, args...)
		cmd.Output(0)
		require.Empty(t, cmd.ErrOut.String(), "%q", args)
	}
}

func TestValuesFromAnEnvFile(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, args := range [][]string{{"try", "backup\r", "true"}, {"try", `"backup"`, "true"}, {"--prefix", "back\r", "try", "-q", "up", "true"}} {
		p := s.Start(t, args...)
		p.Output(0)
		require.Contains(t, p.ErrOut.String(), `another lock than "backup"`)
	}
	require.Equal(t, "app:key\n", s.Output(t, 0, "--prefix", "app:", "run", "key", "-c", "echo $REDISLOCK_KEY"))
	for text, want := range map[string]int64{"010": 10, "3\r": 3, "0x10": 16} {
		var n int64
		require.NoError(t, value.Integer[int64]{To: &n}.Set(text))
		require.Equal(t, want, n)
	}
	require.Error(t, value.Integer[int]{To: new(int)}.Set("3.5"))
}

func TestWideCharactersKeepColumnsAligned(t *testing.T) {
	t.Parallel()
	table := output.NewTable("KEY", "MODE")
	table.Row("注文:1", "a")
	table.Row("🔒", "b")
	var text bytes.Buffer
	table.Print(&text)
	require.Equal(t, "KEY     MODE\n注文:1  a\n🔒      b\n", text.String())
	require.Regexp(t, `^(注文){3}\.\.\.#\w{8}$`, narrowed(strings.Repeat("注文", 7), 24))
}
