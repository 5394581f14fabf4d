//go:build unix

package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// These tests run the command as cron, systemd and a restricted Redis user do.

func TestExitsWithTheSignalThatStoppedIt(t *testing.T) {
	s, _, client := clitest.Serve(t)
	stop := func(p *clitest.Process, sig syscall.Signal) {
		t.Helper()
		p.Signal(sig)
		require.Equal(t, exit.Signal+int(sig), p.Code(), "%s", &p.ErrOut)
		require.Equal(t, -1, p.Cmd.ProcessState.ExitCode(), "%v after %v", p.Cmd.ProcessState, sig)
	}
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		leader := s.Start(t, "lead", "key", "-c", "echo ready; exec sleep 100")
		leader.Line()
		standby := s.Start(t, "--quiet", "lead", "key", "true")
		clitest.AwaitWaiter(t, client, "key")
		stop(standby, sig)
		require.Empty(t, standby.ErrOut.String())
		stop(leader, sig)
		require.True(t, clitest.Free(t, client, "key"))
	}
	for _, command := range []string{"watch key", "top", "serve --listen 0"} {
		p := s.Start(t, strings.Fields(command)...)
		p.Line()
		stop(p, syscall.SIGTERM)
	}
	p := s.Start(t, "run", "key", "-c", "kill -TERM $$")
	p.Code()
	require.Equal(t, 143, p.Cmd.ProcessState.ExitCode(), "nobody has stopped redislock")
}

func TestOnlyAConflictIsQuietAndUsesTheConflictExitCode(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.Set(t.Context(), "taken", "another", 0).Err())
	for line, want := range map[string]struct {
		code int
		says string
	}{
		"try -E 9 taken true":                                      {9, "taken"},
		"-q run -w 0.2 --conflict-exit-code 0 taken true":          {0, ""},
		"try -q taken true":                                        {exit.NotAcquired, ""},
		"try -q -E 0 key -c 'exit 75'":                             {75, ""},
		"try -q -E 0 key no-such-command":                          {exit.NotFound, "not found"},
		"try -q -E 0 -u " + string(clitest.Nowhere(t)) + " k true": {exit.Unreachable, "no such file"},
		"run -q key $REDISLOCK run -q -E 0 key true":               {exit.NotAcquired, "for ever"},
	} {
		p := s.Script(t, "exec $REDISLOCK "+line)
		require.Empty(t, p.Output(want.code), line)
		require.Equal(t, want.says == "", p.ErrOut.Len() == 0, "%s: %s", line, &p.ErrOut)
		require.Contains(t, p.ErrOut.String(), want.says, line)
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
	readme, err := os.ReadFile("../../README.md")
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
func fromReadme(t *testing.T, s clitest.Site, start string) *clitest.Process {
	t.Helper()
	_, call := readmeLine(t, start)
	return s.Script(t, "exec "+call+"echo ran")
}

func TestReadmeCrontabAndSystemdUnitWork(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.MSet(t.Context(), "nightly-backup", "a neighbour's", "reindex", "a neighbour's", "scheduler", "a neighbour's").Err())
	database := clitest.Site(inReadme(t, `REDIS_URL=redis://db:6379(.*)`)[1])
	for _, want := range []string{"ran\n", ""} { // the second machine's clock is a little behind
		p := fromReadme(t, s+database, nightly)
		require.Equal(t, want, p.Output(0))
		require.Empty(t, p.ErrOut.String(), "cron would mail it")
	}
	require.Equal(t, "ran\n", fromReadme(t, s+"/9", nightly).Output(0), "another environment gets its run")
	for _, line := range []string{retried, retried, unit} {
		require.Equal(t, "ran\n", fromReadme(t, s, line).Output(0))
	}
}

func TestAJobThatIsStoppedBeforeItsTurnIsNoSuccess(t *testing.T) {
	s, _, client := clitest.Serve(t)
	stop := func(key string, start func() *clitest.Process) {
		t.Helper()
		require.NoError(t, client.Set(t.Context(), key, "another", 0).Err())
		p := start()
		clitest.AwaitWaiter(t, client, key)
		p.Signal(syscall.SIGTERM)
		require.Empty(t, p.Output(exit.Signal+int(syscall.SIGTERM)), key)
	}
	stop("shop:prod:reindex", func() *clitest.Process { return fromReadme(t, s, retried) })
	stop("shop:prod:scheduler", func() *clitest.Process { return fromReadme(t, s, unit) })
	stop("key", func() *clitest.Process {
		return s.Start(t, "run", "-q", "-E", "0", "--wait", "1h", "key", "echo", "ran")
	})
}

func TestDocumentedACLUserWorks(t *testing.T) {
	_, server, client := clitest.Serve(t)
	s := clitest.DocumentedUser(t, server)
	clitest.Says(t, clitest.Findings(t, s, 0)["handover"], clitest.Warning, "--prefix")
	clitest.Says(t, clitest.Findings(t, s, 0, "--prefix", "app:")["handover"], clitest.OK)

	file := filepath.Join(t.TempDir(), "done")
	old := s.Start(t, "run", "--ttl", "3m", "--grace", "1m", "app:key", "--", "sh", "-c",
		`trap 'sleep 1; echo finished >"$0"; exit' TERM; echo ready; while :; do sleep 0.05; done`, file)
	old.Line()
	clitest.Eventually(t, func() bool { return strings.Contains(s.Output(t, 0, "inspect", "app:key"), "grace=1m") }, "it has told its grace")
	next := s.Start(t, "run", "app:key", "--", "cat", file)
	clitest.AwaitWaiter(t, client, "app:key")

	for line, remedy := range map[string]string{"ls": "+scan +getrange", "inspect key": "--prefix", "try key true": "--prefix"} {
		refused := s.Start(t, strings.Fields(line)...)
		refused.Output(exit.Unreachable)
		require.Contains(t, refused.ErrOut.String(), remedy)
	}
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "locker", "+scan", "+getrange").Err())
	require.NoError(t, client.Set(t.Context(), "data of another user", "x", 0).Err())
	require.Regexp(t, `\napp:key .* 1 +\d+s\n$`, s.Output(t, 0, "ls"))
	var listed struct {
		Held    float64 `json:"held_seconds"`
		AtLeast bool    `json:"held_at_least"`
	}
	require.NoError(t, json.Unmarshal([]byte(s.Output(t, 0, "--json", "ls")), &listed))
	require.True(t, listed.Held > 0 && !listed.AtLeast, "%+v", listed)

	s.Output(t, 0, "break", "--yes", "app:key")
	require.Equal(t, "finished\n", next.Output(0))
}

func TestListTellsALeaderFromAnotherHolder(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	s.Start(t, "--prefix", "app:", "lead", "scheduler", "-c", "echo ready; exec sleep 100").Line()
	s.Start(t, "--prefix", "app:", "run", "backup", "-c", "echo ready; exec sleep 100").Line()
	want := regexp.MustCompile(`app:backup +exclusive .*\napp:scheduler +leader `)
	for _, prefix := range []string{"", "app:"} {
		clitest.Eventually(t, func() bool { return want.MatchString(s.Output(t, 0, "--prefix", prefix, "ls")) }, "ls shows the leader")
	}
	require.NotContains(t, s.Output(t, 0, "--json", "ls"), `"mode":"leader"`)
}

func TestLeaderIsShownAsOneWithTheBasicRights(t *testing.T) {
	_, server, client := clitest.Serve(t)
	s := clitest.DocumentedUser(t, server)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "locker", "+scan", "+getrange").Err())
	s.Start(t, "lead", "app:key", "-c", "echo ready; exec sleep 100").Line()
	s.Start(t, "lead", "app:key", "true")
	clitest.AwaitWaiter(t, client, "app:key")
	require.Contains(t, s.Output(t, 0, "inspect", "app:key"), "exclusive, leader;")
	require.Regexp(t, `app:key +leader `, s.Output(t, 0, "ls"))
	top := s.Start(t, "--json", "top", "--every", "100ms")
	clitest.Eventually(t, func() bool { return strings.Contains(top.Line(), `"leader":true`) }, "top shows the leader")
}

func TestDataOfAnApplicationIsNotShownAsAHeldLock(t *testing.T) {
	s, _, client := clitest.Serve(t)
	require.NoError(t, client.HSet(t.Context(), "order:42", "total", 7).Err())
	require.Contains(t, s.Output(t, 0, "inspect", "order:42"), "application's data")
}

func TestQuestionOfBreakIsJSONToo(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	s.Start(t, "run", "key", "-c", "echo ready; exec sleep 100").Line()
	p := s.Start(t, "--json", "break", "key")
	p.Output(exit.NotAcquired)
	require.Contains(t, p.ErrOut.String(), "[y/N]")
	for line := range strings.Lines(p.ErrOut.String()) {
		require.True(t, json.Valid([]byte(line)), line)
	}
}

func TestItWorksInStrictFIPSMode(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	p := s.Script(t, `export GODEBUG=fips140=only; $REDISLOCK doctor >/dev/null && $REDISLOCK run "$0" $REDISLOCK ls`, strings.Repeat("k", 300))
	require.Contains(t, p.Output(0), "...#")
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
