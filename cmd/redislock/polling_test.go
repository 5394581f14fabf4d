//go:build unix

package main

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

func TestPollingWorksWithoutSubscribeOrTimeInScripts(t *testing.T) {
	t.Parallel()
	im := inScripts(behind(t), "TIME", refused)
	im.subscriptions = ""
	s := im.start(t)

	plain := s.start(t, "run", "key", "true")
	plain.output(exit.Unreachable)
	require.Contains(t, plain.errOut.String(), "--poll")
	says(t, findings(t, s, 0, "--poll", "10ms")["handover"], levelOK)

	const job = "echo $REDISLOCK_TOKEN; exec sleep 600"
	token := func(p *process) int64 {
		n, err := strconv.ParseInt(p.line(), 10, 64)
		require.NoError(t, err)
		return n
	}
	holder := s.start(t, "run", "--poll", "10ms", "key", "-c", job)
	first := token(holder)
	leader := s.start(t, "lead", "--poll", "10ms", "key", "-c", job)
	s.output(t, exit.NotAcquired, "try", "--poll", "10ms", "key", "true")
	s.output(t, exit.NotAcquired, "run", "--poll", "10ms", "--wait", "1s", "key", "true")
	require.Contains(t, s.output(t, 0, "inspect", "key"), "exclusive")
	require.Contains(t, s.output(t, 0, "ls"), "exclusive")
	holder.signal(syscall.SIGTERM)
	require.Greater(t, token(leader), first)
	s.output(t, 0, "break", "--yes", "key")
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
		code, said := here(map[string]string{"REDIS_URL": string(nowhere(t))}, strings.Fields(line)...)
		require.Equal(t, exit.Usage, code, line)
		require.Contains(t, said, text, line)
	}
}
