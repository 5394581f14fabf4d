//go:build unix

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDurationFormats(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "30": 30 * time.Second, "0.5": 500 * time.Millisecond, ".25": 250 * time.Millisecond, "30 s": 30 * time.Second, "30S": 30 * time.Second,
		"5min": 5 * time.Minute, "2 hours": 2 * time.Hour, "1h30m": 90 * time.Minute, "1h 30m": 90 * time.Minute, "1.5h": 90 * time.Minute,
		"1d": day, "1d12h": 36 * time.Hour, "1w": 7 * day, "500ms": 500 * time.Millisecond, "+1µs": time.Microsecond, "\"30\"\r": 30 * time.Second,
	} {
		var d duration
		require.NoError(t, d.Set(text), text)
		require.Equal(t, want, time.Duration(d), text)
	}
	for _, text := range []string{"", "s", "-1", "-1s", "1h30", "1 2", "1,5", "1:30", "1M", "1y", "1e3", "999999d", "soon"} {
		require.ErrorIs(t, new(duration).Set(text), errDuration, text)
	}
}

func TestCommandLineParsing(t *testing.T) {
	s, _, client := serve(t)
	require.NoError(t, client.Set(t.Context(), "taken", "another", 0).Err())
	for _, c := range []struct {
		line string
		code int
		says string // on standard output for the code 0, and otherwise on standard error
	}{
		{"run key echo ran -h", 0, "ran -h\n"},
		{"run key echo ran --help --try", 0, "ran --help --try\n"},
		{"run key --ttl 30 --min-hold 0 echo ran", 0, "ran\n"},
		{"run key -- echo ran -- -h", 0, "ran -- -h\n"},
		{"try key echo ran -h", 0, "ran -h\n"},
		{"lead key echo ran -h", 0, "ran -h\n"},
		{"run key -c 'echo ran | cat'", 0, "ran\n"},
		{"run -xn key echo ran", 0, "ran\n"},
		{"run -s -w 30 key echo ran", 0, "ran\n"},
		{"run --wait 0 key -- echo ran", 0, "ran\n"},
		{"run --wait 1d key -- echo ran", 0, "ran\n"},
		{"--version", 0, "redislock "},
		{"-V", 0, "redislock "},
		{"--json version", 0, `"version":`},
		{"", 0, "Available Commands"},
		{"-h", 0, "Available Commands"},
		{"run -h", 0, "--min-hold"},
		{"lead -h", 0, "--single-child"},
		{"__complete try --single", 0, "--single-child"},
		{"help run", 0, "--min-hold"},
		{"--help run", 0, "--min-hold"},
		{"completion", 0, "Available Commands"},
		{"completion bash", 0, "bash completion"},
		{"__complete inspect ''", 0, ":4\n"}, // no files
		{"__complete run ''", 0, ":4\n"},
		{"__complete run key ''", 0, ":0\n"},

		{"run -n taken echo ran", codeNotAcquired, "taken"},
		{"run --nonblock taken echo ran", codeNotAcquired, "taken"},
		{"run -w 0 taken echo ran", codeNotAcquired, "taken"},
		{"run taken --wait 0 -- echo ran", codeNotAcquired, "taken"},
		{"run --timeout 0.5 taken echo ran", codeNotAcquired, "taken"},

		{"run -h db key -- echo ran", codeUsage, "--url HOST:PORT"},
		{"run key -h db -- echo ran", codeUsage, "--url HOST:PORT"},
		{"-h db run key -- echo ran", codeUsage, "--url HOST:PORT"},
		{"ls -h db", codeUsage, "--url HOST:PORT"},
		{"help run key -- echo ran", codeUsage, "unknown command"},
		{"--version run key -- echo ran", codeUsage, "unknown flag --version"},
		{"-- run key echo ran", codeUsage, "unknown command"},
		{"key echo ran", codeUsage, "one of break, doctor"},
		{"run -- sh -c 'echo ran'", codeUsage, "the key is missing"},
		{"run '' -- echo ran", codeUsage, "empty"},
		{"run key --", codeUsage, "the command is missing"},
		{"run key -c ''", codeUsage, "-c takes"},
		{"run -c key -- echo ran", codeUsage, "key is missing"},
		{"run my test -- echo ran", codeUsage, "quote a key"},
		{"run -n 3 key -- echo ran", codeUsage, "the database"},
		{"run key -- 'echo ran'", codeNotFound, "use -c"},
		{"run key -n -w 1 echo ran", codeUsage, "--try and --wait cannot be used together"},
		{"run key -s --permits 2 echo ran", codeUsage, "--permits and --shared cannot be used together"},
		{"run -s --permits 2 key echo ran", codeUsage, "--permits and --shared cannot be used together"},
		{"ls --quorum --cluster", codeUsage, "--cluster and --quorum cannot be used together"},
		{"man", codeUsage, "the directory is missing"},
		{"inspect", codeUsage, "the key is missing"},
		{"serve --port 9000", codeUsage, "--listen HOST:PORT"},
		{"serve -p 9000", codeUsage, "--listen HOST:PORT"},
		{"completion tcsh", codeUsage, "unknown shell: use one of bash, fish, powershell, zsh"},
		{"run --permits 0 key echo ran", codeUsage, "1 or more"},
		{"run --ttl soon key echo ran", codeUsage, "--ttl must be a duration such as 30"},
		{"run --ttl 0 key echo ran", codeUsage, "more than 0"},
		{"run key --wait", codeUsage, "needs a value"},
		{"run -E 256 key echo ran", codeUsage, "0 to 255"},
		{"lead -E 0 key echo ran", codeUsage, "only run and try"},
		{"try --wait 5 key echo ran", codeUsage, "use run --wait"},
		{"try key --wait 5 -- echo ran", codeUsage, "use run --wait"},
		{"ls -o json", codeUsage, "--json"},
		{"ls -p 7001", codeUsage, "--url HOST:PORT"},
		{"ls -a x", codeUsage, "REDISCLI_AUTH"},
		{"ls --user x", codeUsage, "USER@HOST"},
		{"ls -n 3", codeUsage, "database goes in the URL"},
		{"ls -c", codeUsage, "--cluster"},
		{"ls -s /run/redis.sock", codeUsage, "socket"},
		{"ls --insecure", codeUsage, "skip_verify"},
		{"ls -json", codeUsage, "two dashes"},
		{"ls redis://db", codeUsage, "--url"},
		{"ls a b", codeUsage, "pattern in quotes"},
	} {
		p := s.script(t, "exec $REDISLOCK "+c.line)
		require.Equal(t, c.code, p.code(), "%s: %s", c.line, &p.errOut)
		out := p.output(c.code)
		if c.code != 0 {
			require.Empty(t, out, c.line)
			out = p.errOut.String()
		} else if strings.Contains(c.line, "echo") {
			require.Equal(t, c.says, out, c.line)
		}
		require.Contains(t, out, c.says, c.line)
	}
}

func TestURLIsTreatedAsAKeyOnlyIfAServerIsGiven(t *testing.T) {
	t.Parallel()
	require.Error(t, (&server{env: lookup(nil)}).refuseAsKey("redis://db"))
	require.NoError(t, (&server{env: lookup(nil)}).refuseAsKey("redis:backup"))
	require.NoError(t, (&server{env: lookup(nil), urls: []string{"db"}}).refuseAsKey("redis://db"))
}
