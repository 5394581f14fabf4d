//go:build unix

package cli

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

func TestPollingWorksWithoutSubscribeOrTimeInScripts(t *testing.T) {
	t.Parallel()
	im := clitest.InScripts(clitest.Behind(t), "TIME", clitest.Refused)
	im.Subscriptions = ""
	s := im.Start(t)

	plain := s.Start(t, "run", "key", "true")
	plain.Output(exit.Unreachable)
	require.Contains(t, plain.ErrOut.String(), "--poll")
	clitest.Says(t, clitest.Findings(t, s, 0, "--poll", "10ms")["handover"], clitest.OK)

	const job = "echo $REDISLOCK_TOKEN; exec sleep 600"
	token := func(p *clitest.Process) int64 {
		n, err := strconv.ParseInt(p.Line(), 10, 64)
		require.NoError(t, err)
		return n
	}
	holder := s.Start(t, "run", "--poll", "10ms", "key", "-c", job)
	first := token(holder)
	leader := s.Start(t, "lead", "--poll", "10ms", "key", "-c", job)
	s.Output(t, exit.NotAcquired, "try", "--poll", "10ms", "key", "true")
	s.Output(t, exit.NotAcquired, "run", "--poll", "10ms", "--wait", "1s", "key", "true")
	require.Contains(t, s.Output(t, 0, "inspect", "key"), "exclusive")
	require.Contains(t, s.Output(t, 0, "ls"), "exclusive")
	holder.Signal(syscall.SIGTERM)
	require.Greater(t, token(leader), first)
	s.Output(t, 0, "break", "--yes", "key")
}

func TestPollingRejectsUnsupportedFlags(t *testing.T) {
	t.Parallel()
	for line, text := range map[string]string{
		"run --poll 0 key true":              "from 1ms to 1h",
		"lead --poll 2h key true":            "from 1ms to 1h",
		"doctor --poll 1us":                  "from 1ms to 1h",
		"try --poll key true":                "must be a duration",
		"run --poll 1 --shared key true":     "leave out --poll",
		"run key --permits 2 --poll 1s true": "leave out --poll",
	} {
		code, said := here(map[string]string{"REDIS_URL": string(clitest.Nowhere(t))}, strings.Fields(line)...)
		require.Equal(t, exit.Usage, code, line)
		require.Contains(t, said, text, line)
	}
}
