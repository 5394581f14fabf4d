package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each script leaves something that never ends, and exits once that has written its process ID and taken its last shape.
// The daemons are imitations.
func TestWhichTerminatedLeftoversFailTheJob(t *testing.T) {
	s, _, _ := serve(t)
	const (
		prelude = `export file=$0 stay='echo $$ >"$file"; exec tail -f /dev/null'; `
		settle  = "\n" + `until [ -s "$file" ] && grep -qE '^(tail|sleep)$' "/proc/$(cat "$file")/comm"; do sleep 0.01; done`
	)
	for name, c := range map[string]struct {
		script string
		code   int
	}{
		"work":                             {`sh -c "$stay" &`, codeUnfinished},
		"a reader in another session":      {`setsid -w bash -c 'echo dump > >(sh -c "$stay")'`, codeUnfinished},
		"a reader whose pipe a daemon has": {`(setsid -f tail -f /dev/null) > >(sh -c "$stay")`, codeUnfinished},
		"work that sleeps":                 {`(sleep 100 & echo $! >"$file"; wait; echo work) &`, codeUnfinished},
		"a lone sleep":                     {`sleep 100 & echo $! >"$file"`, 0},
		"a daemon":                         {`setsid -f sh -c "$stay" </dev/null`, 0},
		"a daemon with the job's input":    {`setsid -f sh -c "$stay"`, 0},
		"a daemon's child with a pipe":     {`setsid -f sh -c 'tail -f /dev/null | sh -c "$stay"'`, 0},
		"a daemon's proxy": {`coproc { exec sh -c "$stay" 5>&1 >/dev/null; }; exec 8</dev/fd/${COPROC[0]} 9>/dev/fd/${COPROC[1]}
			setsid -f sh -c ': >"$file.detached"; exec tail -f /dev/null'; until [ -e "$file.detached" ]; do sleep 0.01; done`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			p := s.script(t, `echo input | $REDISLOCK run --leftover-wait 0 "$0" -- bash -c "$1" "$0"`,
				filepath.Join(t.TempDir(), "pid"), prelude+c.script+settle)
			p.output(c.code)
			require.Contains(t, p.errOut.String(), errLeftovers.Error())
		})
	}
}
