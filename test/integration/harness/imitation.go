package harness

import (
	"context"
	"crypto/sha1"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/resp"
)

// An Imitation makes a real Redis behave as the documentation of another server or proxy says. It is no test of that
// server. It gets each command, with its name in lower case and EVALSHA as EVAL, and returns what Redis is to get instead.
type Imitation func(command []string) []string

// Answering returns a command that Redis answers with the given error.
func Answering(text string) []string {
	return []string{"eval", "return {err = ARGV[1]}", "0", text}
}

// Without imitates a proxy that does not know these commands.
func Without(names ...string) Imitation {
	return func(command []string) []string {
		for _, name := range names {
			if command[0] == name {
				return Answering("ERR unknown command '" + name + "'")
			}
		}
		return command
	}
}

// InScripts imitates a server whose scripts get other replies. wrap is a Lua function that is put around redis.call and
// redis.pcall.
func InScripts(wrap string) Imitation {
	return func(command []string) []string {
		if command[0] == "eval" {
			command[1] = "local wrap = " + wrap + "\nlocal redis = {call = wrap(redis.call), pcall = wrap(redis.pcall)}\n" + command[1]
		}
		return command
	}
}

// WithoutTimeInScripts has scripts call, in place of TIME, a command that Redis itself bars there.
var WithoutTimeInScripts = InScripts(`function(call)
  return function(name, ...) return call(name == 'TIME' and 'SAVE' or name, ...) end
end`)

// And returns the imitation of both.
func (first Imitation) And(second Imitation) Imitation {
	return func(command []string) []string { return second(first(command)) }
}

// scriptTexts has the text of each script that an imitation has seen, by its digest.
var scriptTexts sync.Map

// apply returns what Redis gets for a client's command. An EVALSHA stays one unless its script is changed: the text is
// many times the size of the request, and sending it each time can make replies so slow that the manager copies requests.
func (change Imitation) apply(command []string) []string {
	switch command[0] = strings.ToLower(command[0]); command[0] {
	case "eval":
		scriptTexts.Store(fmt.Sprintf("%x", sha1.Sum([]byte(command[1]))), command[1])
	case "evalsha":
		digest := command[1]
		if text, ok := scriptTexts.Load(digest); ok {
			command[0], command[1] = "eval", text.(string)
			if command = change(command); command[0] == "eval" && command[1] == text {
				command[0], command[1] = "evalsha", digest
			}
			return command
		}
	}
	return change(command)
}

// On makes a client's connections go through the imitation.
func (change Imitation) On(o *redis.Options) {
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &imitatingConn{Conn: conn, change: change}, nil
	}
}

type imitatingConn struct {
	net.Conn
	change  Imitation
	written []byte // the beginning of a command
}

// Write has to be cheap, as the manager takes its time for that of Redis. Under the race detector, fmt is not.
func (c *imitatingConn) Write(p []byte) (int, error) {
	c.written = append(c.written, p...)
	var out []byte
	for {
		command, rest := resp.Cut(c.written)
		if command == nil {
			break
		}
		c.written = rest
		command = c.change.apply(command)
		out = append(out, "*"+strconv.Itoa(len(command))+"\r\n"...)
		for _, arg := range command {
			out = append(out, "$"+strconv.Itoa(len(arg))+"\r\n"+arg+"\r\n"...)
		}
	}
	_, err := c.Conn.Write(out)
	return len(p), err
}

// BeforeShards returns clients of an imitated endpoint before several shards: it checks slots, serves them all, and has
// neither the commands of a cluster nor sharded channels.
func BeforeShards(t *testing.T) func() *redis.Client {
	c := redistest.StartCluster(t, 1, 0)
	return func() *redis.Client {
		o := &redis.Options{Addr: c.Servers[0].Addr}
		Without("cluster", "ssubscribe", "readonly").On(o)
		client := redis.NewClient(o)
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
}
