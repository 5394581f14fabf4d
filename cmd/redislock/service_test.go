//go:build unix

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// These tests run the command as cron, systemd and a restricted Redis user do.

func TestExitsWithTheSignalThatStoppedIt(t *testing.T) {
	s, _, client := serve(t)
	stop := func(p *process, sig syscall.Signal) {
		t.Helper()
		p.signal(sig)
		require.Equal(t, exit.Signal+int(sig), p.code(), "%s", &p.errOut)
		require.Equal(t, -1, p.cmd.ProcessState.ExitCode(), "%v after %v", p.cmd.ProcessState, sig)
	}
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		leader := s.start(t, "lead", "key", "-c", "echo ready; exec sleep 100")
		leader.line()
		standby := s.start(t, "--quiet", "lead", "key", "true")
		awaitWaiter(t, client, "key")
		stop(standby, sig)
		require.Empty(t, standby.errOut.String())
		stop(leader, sig)
		require.True(t, free(t, client, "key"))
	}
	for _, command := range []string{"watch key", "top", "serve --listen 0"} {
		p := s.start(t, strings.Fields(command)...)
		p.line()
		stop(p, syscall.SIGTERM)
	}
	p := s.start(t, "run", "key", "-c", "kill -TERM $$")
	p.code()
	require.Equal(t, 143, p.cmd.ProcessState.ExitCode(), "nobody has stopped redislock")
}

func TestOnlyAConflictIsQuietAndUsesTheConflictExitCode(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.Set(t.Context(), "taken", "another", 0).Err())
	for line, want := range map[string]struct {
		code int
		says string
	}{
		"try -E 9 taken true":                              {9, "taken"},
		"-q run -w 0.2 --conflict-exit-code 0 taken true":  {0, ""},
		"try -q taken true":                                {exit.NotAcquired, ""},
		"try -q -E 0 key -c 'exit 75'":                     {75, ""},
		"try -q -E 0 key no-such-command":                  {exit.NotFound, "not found"},
		"try -q -E 0 -u " + string(nowhere(t)) + " k true": {exit.Unreachable, "no such file"},
		"run -q key $REDISLOCK run -q -E 0 key true":       {exit.NotAcquired, "for ever"},
	} {
		p := s.script(t, "exec $REDISLOCK "+line)
		require.Empty(t, p.output(want.code), line)
		require.Equal(t, want.says == "", p.errOut.Len() == 0, "%s: %s", line, &p.errOut)
		require.Contains(t, p.errOut.String(), want.says, line)
	}
}

// These patterns match how the README's lines begin.
const (
	nightly = `0 3 \* \* \* `
	retried = ``
	unit    = `ExecStart=`
)

func inReadme(t *testing.T, line string) []string {
	t.Helper()
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	match := regexp.MustCompile(`(?m)^` + line + `$`).FindStringSubmatch(string(readme))
	require.NotNil(t, match, line)
	return match
}

// readmeLine returns the time limit of a line, if any, and the rest up to the job, with this program as redislock.
func readmeLine(t *testing.T, start string) (limit, call string) {
	t.Helper()
	match := inReadme(t, start+`(timeout .*)?/usr/local/bin/redislock( .* )/usr/local/bin/\w+`)
	return match[1], "$REDISLOCK" + match[2]
}

// fromReadme runs a line with echo as the job. It leaves out GNU's timeout, which not every system has.
func fromReadme(t *testing.T, s site, start string) *process {
	t.Helper()
	_, call := readmeLine(t, start)
	return s.script(t, "exec "+call+"echo ran")
}

func TestReadmeCrontabAndSystemdUnitWork(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.MSet(t.Context(), "nightly-backup", "a neighbour's", "reindex", "a neighbour's", "scheduler", "a neighbour's").Err())
	database := site(inReadme(t, `REDIS_URL=redis://db:6379(.*)`)[1])
	for _, want := range []string{"ran\n", ""} { // the second machine's clock is a little behind
		p := fromReadme(t, s+database, nightly)
		require.Equal(t, want, p.output(0))
		require.Empty(t, p.errOut.String(), "cron would mail it")
	}
	require.Equal(t, "ran\n", fromReadme(t, s+"/9", nightly).output(0), "another environment gets its run")
	for _, line := range []string{retried, retried, unit} {
		require.Equal(t, "ran\n", fromReadme(t, s, line).output(0))
	}
}

func TestAJobThatIsStoppedBeforeItsTurnIsNoSuccess(t *testing.T) {
	s, _, client := serve(t)
	stop := func(key string, start func() *process) {
		t.Helper()
		require.NoError(t, client.Set(t.Context(), key, "another", 0).Err())
		p := start()
		awaitWaiter(t, client, key)
		p.signal(syscall.SIGTERM)
		require.Empty(t, p.output(exit.Signal+int(syscall.SIGTERM)), key)
	}
	stop("shop:prod:reindex", func() *process { return fromReadme(t, s, retried) })
	stop("shop:prod:scheduler", func() *process { return fromReadme(t, s, unit) })
	stop("key", func() *process { return s.start(t, "run", "-q", "-E", "0", "--wait", "1h", "key", "echo", "ran") })
}

func TestDocumentedACLUserWorks(t *testing.T) {
	_, server, client := serve(t)
	s := documentedUser(t, server)
	says(t, findings(t, s, 0)["handover"], levelWarning, "--prefix")
	says(t, findings(t, s, 0, "--prefix", "app:")["handover"], levelOK)

	file := filepath.Join(t.TempDir(), "done")
	old := s.start(t, "run", "--ttl", "3m", "--grace", "1m", "app:key", "--", "sh", "-c",
		`trap 'sleep 1; echo finished >"$0"; exit' TERM; echo ready; while :; do sleep 0.05; done`, file)
	old.line()
	eventually(t, func() bool { return strings.Contains(s.output(t, 0, "inspect", "app:key"), "grace=1m") }, "it has told its grace")
	next := s.start(t, "run", "app:key", "--", "cat", file)
	awaitWaiter(t, client, "app:key")

	for line, remedy := range map[string]string{"ls": "+scan +getrange", "inspect key": "--prefix", "try key true": "--prefix"} {
		refused := s.start(t, strings.Fields(line)...)
		refused.output(exit.Unreachable)
		require.Contains(t, refused.errOut.String(), remedy)
	}
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "locker", "+scan", "+getrange").Err())
	require.NoError(t, client.Set(t.Context(), "data of another user", "x", 0).Err())
	require.Regexp(t, `\napp:key .* 1 +\d+s\n$`, s.output(t, 0, "ls"))
	var listed struct {
		Held    float64 `json:"held_seconds"`
		AtLeast bool    `json:"held_at_least"`
	}
	require.NoError(t, json.Unmarshal([]byte(s.output(t, 0, "--json", "ls")), &listed))
	require.True(t, listed.Held > 0 && !listed.AtLeast, "%+v", listed)

	s.output(t, 0, "break", "--yes", "app:key")
	require.Equal(t, "finished\n", next.output(0))
}

func TestListTellsALeaderFromAnotherHolder(t *testing.T) {
	s, _, _ := serve(t)
	s.start(t, "--prefix", "app:", "lead", "scheduler", "-c", "echo ready; exec sleep 100").line()
	s.start(t, "--prefix", "app:", "run", "backup", "-c", "echo ready; exec sleep 100").line()
	want := regexp.MustCompile(`app:backup +exclusive .*\napp:scheduler +leader `)
	for _, prefix := range []string{"", "app:"} {
		eventually(t, func() bool { return want.MatchString(s.output(t, 0, "--prefix", prefix, "ls")) }, "ls shows the leader")
	}
	require.NotContains(t, s.output(t, 0, "--json", "ls"), `"mode":"leader"`)
}

func TestLeaderIsShownAsOneWithTheBasicRights(t *testing.T) {
	_, server, client := serve(t)
	s := documentedUser(t, server)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "locker", "+scan", "+getrange").Err())
	s.start(t, "lead", "app:key", "-c", "echo ready; exec sleep 100").line()
	s.start(t, "lead", "app:key", "true")
	awaitWaiter(t, client, "app:key")
	require.Contains(t, s.output(t, 0, "inspect", "app:key"), "exclusive, leader;")
	require.Regexp(t, `app:key +leader `, s.output(t, 0, "ls"))
	top := s.start(t, "--json", "top", "--every", "100ms")
	eventually(t, func() bool { return strings.Contains(top.line(), `"leader":true`) }, "top shows the leader")
}

func TestDataOfAnApplicationIsNotShownAsAHeldLock(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.HSet(t.Context(), "order:42", "total", 7).Err())
	require.Contains(t, s.output(t, 0, "inspect", "order:42"), "application's data")
}

func TestQuestionOfBreakIsJSONToo(t *testing.T) {
	s, _, _ := serve(t)
	s.start(t, "run", "key", "-c", "echo ready; exec sleep 100").line()
	p := s.start(t, "--json", "break", "key")
	p.output(exit.NotAcquired)
	require.Contains(t, p.errOut.String(), "[y/N]")
	for line := range strings.Lines(p.errOut.String()) {
		require.True(t, json.Valid([]byte(line)), line)
	}
}

func TestItWorksInStrictFIPSMode(t *testing.T) {
	s, _, _ := serve(t)
	p := s.script(t, `export GODEBUG=fips140=only; $REDISLOCK doctor >/dev/null && $REDISLOCK run "$0" $REDISLOCK ls`, strings.Repeat("k", 300))
	require.Contains(t, p.output(0), "...#")
}

func TestManualPagesAreWritten(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "man1")
	code, text := here(nil, "man", dir)
	require.Zero(t, code, text)
	for name, part := range map[string]string{
		"redislock.1": "the lock was lost", "redislock-run.1": "--wait\\fP=DURATION", "redislock-lead.1": "--grace\\fP=DURATION", "redislock-ls.1": ".SH ENVIRONMENT",
	} {
		page, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		require.Contains(t, string(page), part)
	}
}
