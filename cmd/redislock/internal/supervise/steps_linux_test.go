package supervise

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/stretchr/testify/require"
)

// Each script leaves something that never ends, and exits once that has written its process ID and taken its last shape.
// The daemons are imitations. They end with the test.
func TestWhichLeftoversFailTheJob(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	s, _, _ := clitest.Serve(t)
	const (
		prelude = `exec >/dev/null; export file=$0 idle="tail -f --pid=$1 -s 0.1 /dev/null" stay='echo $$ >"$file"; exec $idle'; `
		settle  = "\n" + `until [ -s "$file" ] && grep -qE '^(tail|sleep)$' "/proc/$(cat "$file")/comm"; do sleep 0.01; done`
	)
	for name, c := range map[string]struct {
		script string
		code   int
	}{
		"work":                             {`sh -c "$stay" &`, exit.Unfinished},
		"a reader in another session":      {`setsid -w bash -c 'echo dump > >(sh -c "$stay")'`, exit.Unfinished},
		"a reader whose pipe a daemon has": {`(setsid -f $idle) > >(sh -c "$stay")`, exit.Unfinished},
		"work that sleeps":                 {`(sleep 100 & echo $! >"$file"; wait; echo work) &`, exit.Unfinished},
		"a lone sleep":                     {`sleep 100 & echo $! >"$file"`, 0},
		"a daemon":                         {`setsid -f sh -c "$stay" </dev/null`, 0},
		"a daemon with the job's input":    {`setsid -f sh -c "$stay"`, 0},
		"a daemon's child with a pipe":     {`setsid -f sh -c '$idle | sh -c "$stay"'`, 0},
		"a daemon's proxy": {`coproc { exec sh -c "$stay" 5>&1 >/dev/null; }; exec 8</dev/fd/${COPROC[0]} 9>/dev/fd/${COPROC[1]}
			setsid -f sh -c ': >"$file.detached"; exec $idle'; until [ -e "$file.detached" ]; do sleep 0.01; done`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "pid")
			p := s.Script(t, `echo input | $REDISLOCK run --leftover-wait 0 "$0" -- bash -c "$1" "$0" "$2"`,
				file, prelude+c.script+settle, strconv.Itoa(untilTheTestEnds(t)))
			p.Output(c.code)
			id, err := os.ReadFile(file)
			require.NoError(t, err)
			if c.code == 0 && name != "a lone sleep" {
				requireSpared(t, p, string(id))
			} else {
				requireTerminated(t, p, string(id))
			}
		})
	}
}
