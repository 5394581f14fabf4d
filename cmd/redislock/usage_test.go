//go:build unix

package main

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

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

func TestMisplacedPasswordIsNotPrinted(t *testing.T) {
	t.Parallel()
	env, r := map[string]string{"REDIS_URL": string(nowhere(t))}, rand.New(rand.NewPCG(3, 4))
	for _, line := range []string{
		"URL", "URL ls", "ls URL", "top URL", "serve URL", "doctor URL", "inspect URL", "inspect key URL", "watch URL", "break key URL",
		"run URL -- true", "run URL key -- true", "run key URL -- true", "run key -- URL", "lead URL true", "help URL", "completion bash URL",
		"-url=URL ls", "ls -url=URL", "ls --uri=URL", "ls --URL", "ls ---URL", "ls -URL", "ls --sentinel URL", "ls --cluster=URL", "ls --cacert URL",
		"top --sort URL", "top --rows URL", "serve --listen URL", "doctor --key URL", "run key --ttl URL -- true", "break --reason URL key",
		"-aPW ls", "ls -aPW", "-a PW ls", "ls -a PW", "ls --pass=PW", "--password PW ls", "run key -aPW -- true", "run -naPW key true", "xPW", "doctor xPW",
		"ls --tls --cert xPW", "top --sort=PW", "run --keyspace-events=PW key true",
	} {
		for range 10 {
			password, args := newSecret(r), strings.Fields(line)
			for i := range args {
				args[i] = strings.NewReplacer("URL", "redis://:"+password.text+"@db.test:7001", "PW", password.text).Replace(args[i])
			}
			code, text := here(env, args...)
			require.Equal(t, codeUsage, code, "%q: %s", args, text)
			password.notIn(t, text, args)
		}
	}
}
