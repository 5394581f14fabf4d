package main

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// These tests stage the README's advice: the harm shows without it, and not with it.

func TestReadmeCrontabDoesNotHideAHungJob(t *testing.T) {
	s, _, client := serve(t)
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	match := regexp.MustCompile(`(?m)^0 3 \* \* \* /usr/local/bin/redislock (.*) -- (.*)/usr/local/bin/backup$`).FindStringSubmatch(string(readme))
	require.NotNil(t, match)
	line, limit := strings.Replace(match[1], "--min-hold 10m", "", 1), match[2] // a minimum hold is over by the next night
	night := func(limit, job string) *process {
		return s.script(t, "exec $REDISLOCK "+line+" -- "+limit+`sh -c "$0"`, job)
	}
	const hangs = `trap '' TERM; echo begun; exec sleep 100`

	hung := night("", hangs)
	hung.line()
	next := night("", "echo ran")
	require.Empty(t, next.output(0))
	require.Empty(t, next.errOut.String())
	s.output(t, 0, "break", "--yes", "nightly-backup")
	hung.code()
	eventually(t, func() bool { return free(t, client, "nightly-backup") }, "the key is free")

	hung = night(regexp.MustCompile(`\d+[mh]`).ReplaceAllString(limit, "0.5"), hangs)
	require.NotZero(t, hung.code())
	require.Contains(t, hung.errOut.String(), "timeout", "cron mails only output")
	next = night(limit, "echo ran")
	require.Equal(t, "ran\n", next.output(0))
	require.Empty(t, next.errOut.String())
}

func TestOnlyAStepInsideTheCommandIsSkippedWithIt(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	require.Equal(t, "upload\n", s.script(t, `$REDISLOCK try -E 0 key -- echo backup && echo upload`).output(0))
	require.Empty(t, s.script(t, `$REDISLOCK try -E 0 key -c 'echo backup && echo upload'`).output(0))
}

func TestASuspendedRedislockIsKilledBeforeItsLockIsBroken(t *testing.T) {
	s, _, _ := serve(t)
	for key, kill := range map[string]bool{"only broken": false, "killed and broken": true} {
		path, gone := alive(t)
		p := s.start(t, "run", "--ttl", "1h", key, "--", "sh", "-c", stubborn, path)
		require.Equal(t, "ready", p.line())
		p.signal(syscall.SIGSTOP)
		if kill {
			p.signal(syscall.SIGKILL)
			ends(t, gone)
		}
		s.output(t, 0, "break", "--yes", key)
		s.output(t, 0, "run", key, "true")
		require.Empty(t, gone, "without the kill, the command runs beside the next holder")
	}
}
