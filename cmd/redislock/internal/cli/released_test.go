//go:build unix

package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/stretchr/testify/require"
)

// Scripts depend on what these tests list, which was released up to c00b2994. Add to the lists, and remove nothing.

func TestReleasedFlags(t *testing.T) {
	t.Parallel()
	// A flag is name[,shorthand]:type=default. A later entry for a name replaces an earlier one.
	const (
		common = "url,u:stringArray=[] quorum:bool=false cluster:bool=false sentinel:string= json:bool=false " +
			"tls:bool=false cacert:string= cert:string= key:string= prefix:string= quiet,q:bool=false failover-cluster:bool=false "
		job = "ttl:duration=15s grace:duration=0 command,c:string= keyspace-events:string=passive poll:duration=0 restart-guard:duration=0 " +
			"replicas:int=0 leftover-wait:duration=10s single-child:bool=false "
		run = job + "try,n:bool=false wait,w:duration=0 min-hold:duration=0 shared,s:bool=false exclusive,x:bool=false " +
			"permits:int64=0 nonblock,n:bool=false nonblocking,n:bool=false nb,n:bool=false timeout,w:duration=0 " +
			"conflict-exit-code,E:int=75"
	)
	for command, flags := range map[string]string{
		"redislock":  "version,V:bool=false",
		"run":        run,
		"try":        run,
		"lead":       job + "proclaim:string=",
		"break":      "reason:string= grace:duration=0 yes,y:bool=false",
		"doctor":     "key:string=redislock-doctor poll:duration=0 restart-guard:duration=0 replicas:int=0",
		"ls":         "",
		"inspect":    "",
		"watch":      "every:duration=1s",
		"top":        "every:duration=2s sort:string=waiting rows:int=20",
		"serve":      "listen:string=127.0.0.1:8092 title:string=redislock break:bool=false",
		"completion": "",
	} {
		cmd := newApp(clitest.Lookup(nil), io.Discard, io.Discard).rootCommand()
		if command != cmd.Name() {
			var err error
			cmd, _, err = cmd.Find([]string{command})
			require.NoError(t, err)
		}
		require.Equal(t, command, cmd.Name())
		released := make(map[string]string)
		for each := range strings.FieldsSeq(common + flags) {
			names, rest, _ := strings.Cut(each, ":")
			released[names] = rest
		}
		for names, want := range released {
			name, shorthand, hasShorthand := strings.Cut(names, ",")
			flag := cmd.Flag(name)
			require.NotNil(t, flag, "%s --%s", command, name)
			require.Equal(t, want, fmt.Sprintf("%s=%s", flag.Value.Type(), flag.DefValue), "%s --%s", command, name)
			if hasShorthand {
				require.Equal(t, shorthand, flag.Shorthand, "%s --%s", command, name)
			}
		}
	}
}

func TestReleasedExitCodes(t *testing.T) {
	s, _, client := clitest.Serve(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
	require.NoError(t, client.Set(t.Context(), "taken", "another", 0).Err())
	for line, code := range map[string]int{
		"run key -- true":           0,
		"run key -- sh -c 'exit 7'": 7,
		"doctor":                    1,
		"run key":                   64,
		"--url " + string(clitest.Nowhere(t)) + " ls": 69,
		"run --try taken -- true":                     75,
		"run --try -E 9 taken -- true":                9,
		"break --yes key":                             75,
		"run key -- /":                                126,
		"run key -- no-such-command":                  127,
		"run key -- sh -c 'kill -INT $$'":             130,
		"run key -- sh -c 'kill -KILL $$'":            137,
		"run key -- sh -c '$REDISLOCK break -y key --grace 0; exec sleep 100'": 76,
	} {
		p := s.Script(t, "exec $REDISLOCK "+line)
		require.Equal(t, code, p.Code(), "%s: %s", line, &p.ErrOut)
	}
}

// hasFields requires fields, written as path:type, in a line of JSON. A path goes through the first element of an array.
func hasFields(t *testing.T, line, fields string) {
	t.Helper()
	var whole any
	require.NoError(t, json.Unmarshal([]byte(line), &whole), line)
	for want := range strings.FieldsSeq(fields) {
		path, kind, _ := strings.Cut(want, ":")
		value := whole
		for name := range strings.SplitSeq(path, ".") {
			if list, ok := value.([]any); ok && len(list) > 0 {
				value = list[0]
			}
			object, _ := value.(map[string]any)
			value = object[name]
		}
		require.IsType(t, map[string]any{"string": "", "number": 0.0, "bool": false}[kind], value, "%s in %s", path, line)
	}
}

func TestReleasedJSON(t *testing.T) {
	s, _, client := clitest.Serve(t)
	party := func(prefix string) string {
		return strings.ReplaceAll(" .id:string .owner:string .host:string .pid:number .mode:string .weight:number ", ".", prefix+".")
	}
	const state = "key:string free:bool mode:string waiting:number at:string "
	holder := party("holders") + "holders.left_seconds:number holders.since:string holders.token:number holders.note.by:string "

	leader := s.Start(t, "lead", "--proclaim", "here", "key", "--", "sh", "-c", "echo ready; exec sleep 100")
	leader.Line()
	s.Start(t, "run", "key", "--", "true")
	var line string
	clitest.Eventually(t, func() bool {
		line = s.Output(t, 0, "--json", "inspect", "key")
		return strings.Count(line, `"pid"`) == 2 && strings.Contains(line, `"note"`) && strings.Contains(line, `"proclaim"`)
	}, "both are known")
	hasFields(t, line, state+holder+party("queue")+"queue.since:string proclaim:string")
	require.Contains(t, line, `"mode":"exclusive"`)
	hasFields(t, s.Output(t, 0, "--json", "ls"), state+holder)
	hasFields(t, s.Start(t, "--json", "watch", "key").Line(), state+holder)
	hasFields(t, s.Start(t, "--json", "top").Line(), "at:string took_seconds:number locks:number waiting:number contended:number "+
		"handovers:number top.key:string top.held_seconds:number"+party("top.holders"))
	hasFields(t, s.Start(t, "--json", "serve", "--listen", "127.0.0.1:0").Line(), "url:string")
	hasFields(t, s.Start(t, "--json", "doctor").Line(), "server:string check:string level:string text:string")

	refused := s.Start(t, "--json", "try", "key", "--", "true")
	refused.Output(75)
	hasFields(t, refused.ErrOut.String(), "error:string code:number")
	hasFields(t, s.Output(t, 0, "--json", "break", "-y", "--reason", "why", "key"), "key:string reason:string"+party("broken"))
	leader.Signal(syscall.SIGTERM)

	require.NoError(t, client.Set(t.Context(), "other", "x", 0).Err())
	hasFields(t, s.Output(t, 0, "--json", "inspect", "other"), "holders.foreign:bool")
	refused = s.Start(t, "--json", "try", "other", "--", "true")
	refused.Output(75)
	hasFields(t, refused.ErrOut.String(), "holders.id:string")
	s.Start(t, "run", "--permits", "3", "pool", "--", "sh", "-c", "echo ready; exec sleep 100").Line()
	hasFields(t, s.Output(t, 0, "--json", "inspect", "pool"), "limit:number")

	s.Output(t, 0, "run", "--min-hold", "1h", "bad\xff", "--", "true")
	const oddKey = "key:string key_base64:string "
	hasFields(t, s.Output(t, 0, "--json", "inspect", "bad\xff"), oddKey+"free_in_seconds:number min_hold_id:string")
	hasFields(t, s.Output(t, 0, "--json", "break", "-y", "bad\xff"), oddKey)
	hasFields(t, s.Output(t, 0, "--json", "inspect", "two\nlines"), "key_display:string")

	s.Start(t, "run", "--restart-guard", "1h", "guarded", "--", "true")
	clitest.Eventually(t, func() bool {
		line = s.Output(t, 0, "--json", "inspect", "guarded")
		return strings.Contains(line, `"paused_seconds"`)
	}, "the restart guard holds the caller back")
	hasFields(t, line, "paused_seconds:number")
}
