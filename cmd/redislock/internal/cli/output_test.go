//go:build unix

package cli

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/ui/survey"
	"github.com/stretchr/testify/require"
)

func TestKeysOfAnyBytesAndLengthStayDistinctAndHarmless(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	require.NoError(t, err)
	defer m.Close()
	long := strings.Repeat("x", 100_000)
	keys := []string{"a", " a", "a ", `"a "`, "bad\xfd", "bad\xff", "c\u009b2J", "d\u202eb", "e\nf", "g\x7f", long + "1", long + "2"}
	for _, key := range keys {
		_, err := m.Acquire(t.Context(), key, time.Hour)
		require.NoError(t, err)
	}
	harmless := func(text string) {
		t.Helper()
		require.False(t, strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) || r == unicode.ReplacementChar }))
	}

	text := s.Output(t, 0, "ls")
	harmless(text)
	rows := strings.Split(strings.TrimSpace(text), "\n")[1:]
	require.Len(t, rows, len(keys))
	slices.Sort(keys)
	for i, key := range keys {
		require.True(t, strings.HasPrefix(rows[i], survey.Display(key)+"  "), "in order: %s", rows[i])
		if len(key) < len(long) {
			require.Less(t, len(rows[i]), 200, "a long key pads no other row")
		}
	}

	text = s.Output(t, 0, "--json", "ls")
	harmless(text)
	listed := make(map[string]bool)
	for line := range strings.Lines(text) {
		var state survey.State
		require.NoError(t, json.Unmarshal([]byte(line), &state))
		listed[state.Key] = true
	}
	require.Len(t, listed, len(keys))
	require.True(t, listed["c\u009b2J"] && listed[long+"1"], "JSON has the whole key")

	for _, key := range keys {
		p := s.Start(t, "try", key, "--", "true")
		p.Output(exit.NotAcquired)
		harmless(p.ErrOut.String())
		require.Less(t, p.ErrOut.Len(), 500)
	}

	term := clitest.OpenTerminal(t, s, "stty rows 24 cols 100; $REDISLOCK top --sort key")
	term.Says("xxx...#")
	require.Contains(t, term.Said[len(term.Said)-1], "billing", "the holder stays on the screen")
	require.NotEqual(t, narrowed(long+"1", 30), narrowed(long+"2", 30))
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestOutputThatCannotBeWrittenIsAnError(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	for _, line := range []string{"ls", "inspect key", "--json inspect key", "watch key", "top", "doctor", "serve --listen 0", "--version"} {
		var errOut bytes.Buffer
		e := newApp(clitest.Lookup(map[string]string{"REDIS_URL": string(s)}), fullDisk{}, &errOut).execute(strings.Fields(line))
		require.Equal(t, exit.Output, e.Code, line)
		require.Contains(t, errOut.String(), "no space left")
	}
}

func TestUsageErrorsHonorTheJSONFlag(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"--json nosuch", "nosuch --json", "ls --nosuch --json", "--json run key"} {
		code, text := here(map[string]string{"REDIS_URL": string(clitest.Nowhere(t))}, strings.Fields(line)...)
		require.Equal(t, exit.Usage, code)
		require.Regexp(t, `^\{"error":".+","code":64\}\n$`, text)
	}
}

func TestWarningNamesAParameterOfTheURL(t *testing.T) {
	_, server, _ := clitest.Serve(t)
	var log strings.Builder
	a := newApp(clitest.Lookup(nil), io.Discard, &log)
	require.NoError(t, a.rootCommand().ParseFlags([]string{"--sentinel", "main", "-u", "redis://" + server.Addr + "?read_timeout=2s"}))
	_, closeAll, err := a.connect()
	require.NoError(t, err)
	closeAll()
	require.Regexp(t, "this Sentinel client may miss a failover.*: remove read_timeout", log.String())
}
