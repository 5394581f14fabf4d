//go:build unix

package cli

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

func TestCommandLineParsing(t *testing.T) {
	s, _, client := clitest.Serve(t)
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

		{"run -n taken echo ran", exit.NotAcquired, "taken"},
		{"run --nonblock taken echo ran", exit.NotAcquired, "taken"},
		{"run -w 0 taken echo ran", exit.NotAcquired, "taken"},
		{"run taken --wait 0 -- echo ran", exit.NotAcquired, "taken"},
		{"run --timeout 0.5 taken echo ran", exit.NotAcquired, "taken"},

		{"run -h db key -- echo ran", exit.Usage, "--url HOST:PORT"},
		{"run key -h db -- echo ran", exit.Usage, "--url HOST:PORT"},
		{"-h db run key -- echo ran", exit.Usage, "--url HOST:PORT"},
		{"ls -h db", exit.Usage, "--url HOST:PORT"},
		{"help run key -- echo ran", exit.Usage, "unknown command"},
		{"--version run key -- echo ran", exit.Usage, "unknown flag --version"},
		{"-- run key echo ran", exit.Usage, "unknown command"},
		{"key echo ran", exit.Usage, "one of break, doctor"},
		{"run -- sh -c 'echo ran'", exit.Usage, "the key is missing"},
		{"run '' -- echo ran", exit.Usage, "empty"},
		{"run key --", exit.Usage, "the command is missing"},
		{"run key -c ''", exit.Usage, "-c takes"},
		{"run -c key -- echo ran", exit.Usage, "key is missing"},
		{"run my test -- echo ran", exit.Usage, "quote a key"},
		{"run -n 3 key -- echo ran", exit.Usage, "the database"},
		{"run key -- 'echo ran'", exit.NotFound, "use -c"},
		{"run key -n -w 1 echo ran", exit.Usage, "--try and --wait cannot be used together"},
		{"run key -s --permits 2 echo ran", exit.Usage, "--permits and --shared cannot be used together"},
		{"run -s --permits 2 key echo ran", exit.Usage, "--permits and --shared cannot be used together"},
		{"ls --quorum --cluster", exit.Usage, "--cluster and --quorum cannot be used together"},
		{"man", exit.Usage, "the directory is missing"},
		{"inspect", exit.Usage, "the key is missing"},
		{"serve --port 9000", exit.Usage, "--listen HOST:PORT"},
		{"serve -p 9000", exit.Usage, "--listen HOST:PORT"},
		{"completion tcsh", exit.Usage, "unknown shell: use one of bash, fish, powershell, zsh"},
		{"run --permits 0 key echo ran", exit.Usage, "1 or more"},
		{"run --ttl soon key echo ran", exit.Usage, "--ttl must be a duration such as 30"},
		{"run --ttl 0 key echo ran", exit.Usage, "more than 0"},
		{"run key --wait", exit.Usage, "needs a value"},
		{"run -E 256 key echo ran", exit.Usage, "0 to 255"},
		{"lead -E 0 key echo ran", exit.Usage, "only run and try"},
		{"try --wait 5 key echo ran", exit.Usage, "use run --wait"},
		{"try key --wait 5 -- echo ran", exit.Usage, "use run --wait"},
		{"ls -o json", exit.Usage, "--json"},
		{"ls -p 7001", exit.Usage, "--url HOST:PORT"},
		{"ls -a x", exit.Usage, "REDISCLI_AUTH"},
		{"ls --user x", exit.Usage, "USER@HOST"},
		{"ls -n 3", exit.Usage, "database goes in the URL"},
		{"ls -c", exit.Usage, "--cluster"},
		{"ls -s /run/redis.sock", exit.Usage, "socket"},
		{"ls --insecure", exit.Usage, "skip_verify"},
		{"ls -json", exit.Usage, "two dashes"},
		{"ls redis://db", exit.Usage, "--url"},
		{"ls a b", exit.Usage, "pattern in quotes"},
	} {
		p := s.Script(t, "exec $REDISLOCK "+c.line)
		require.Equal(t, c.code, p.Code(), "%s: %s", c.line, &p.ErrOut)
		out := p.Output(c.code)
		if c.code != 0 {
			require.Empty(t, out, c.line)
			out = p.ErrOut.String()
		} else if strings.Contains(c.line, "echo") {
			require.Equal(t, c.says, out, c.line)
		}
		require.Contains(t, out, c.says, c.line)
	}
}

func TestMisplacedPasswordIsNotPrinted(t *testing.T) {
	t.Parallel()
	env, r := map[string]string{"REDIS_URL": string(clitest.Nowhere(t))}, rand.New(rand.NewPCG(3, 4))
	for _, line := range []string{
		"URL", "URL ls", "ls URL", "top URL", "serve URL", "doctor URL", "inspect URL", "inspect key URL", "watch URL", "break key URL",
		"run URL -- true", "run URL key -- true", "run key URL -- true", "run key -- URL", "lead URL true", "help URL", "completion bash URL",
		"-url=URL ls", "ls -url=URL", "ls --uri=URL", "ls --URL", "ls ---URL", "ls -URL", "ls --sentinel URL", "ls --cluster=URL", "ls --cacert URL",
		"top --sort URL", "top --rows URL", "serve --listen URL", "doctor --key URL", "run key --ttl URL -- true", "break --reason URL key",
		"-aPW ls", "ls -aPW", "-a PW ls", "ls -a PW", "ls --pass=PW", "--password PW ls", "run key -aPW -- true", "run -naPW key true", "xPW", "doctor xPW",
		"ls --tls --cert xPW", "top --sort=PW", "run --keyspace-events=PW key true",
	} {
		for range 10 {
			password, args := clitest.NewSecret(r), strings.Fields(line)
			for i := range args {
				args[i] = strings.NewReplacer("URL", "redis://:"+password.Text+"@db.test:7001", "PW", password.Text).Replace(args[i])
			}
			code, text := here(env, args...)
			require.Equal(t, exit.Usage, code, "%q: %s", args, text)
			password.NotIn(t, text, args)
		}
	}
}
