//go:build unix

package clitest

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
	lua "github.com/yuin/gopher-lua"
)

// An Imitation copies one trait of a server or proxy that the tests cannot run, in front of real servers. It shows how
// the command reacts to that trait, and nothing about the product that is said to have it.
//
// It speaks RESP2. The name of a command is in lower case, and every script arrives as EVAL.
type Imitation struct {
	// Answer replies to a command. Subscriptions do not reach it.
	Answer func(args []string) (any, error)
	// Subscriptions is the address of the server that gets them. If it is empty, they are refused.
	Subscriptions string
	// Fatal is a command at which it closes the connection.
	Fatal string
	// EvalSha is its error for EVALSHA. The default makes the client send the script's text.
	EvalSha string
}

// Behind starts a server for an imitation.
func Behind(t *testing.T, args ...string) *redis.Client {
	return redistest.Start(t, args...).Client(func(o *redis.Options) { o.Protocol, o.ReadTimeout = 2, Within })
}

func Forward(to *redis.Client, args []string) (any, error) {
	all := make([]any, len(args))
	for i, arg := range args {
		all[i] = arg
	}
	return to.Do(context.Background(), all...).Result()
}

func (im Imitation) Start(t *testing.T) Site {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { conn.Close() })
			wg.Go(func() { im.serve(conn) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		wg.Wait()
	})
	return Site("redis://" + listener.Addr().String() + "?protocol=2&read_timeout=30s")
}

func (im Imitation) serve(conn net.Conn) {
	defer conn.Close()
	for in := bufio.NewReader(conn); ; {
		args, err := readRequest(in)
		if err != nil || args[0] == im.Fatal {
			return
		}
		var reply any
		switch name := args[0]; {
		case strings.HasSuffix(name, "subscribe") && im.Subscriptions != "":
			im.subscribe(conn, io.MultiReader(strings.NewReader(resp(args)), in))
			return
		case strings.HasSuffix(name, "subscribe"), name == "client", name == "hello" && len(args) > 1:
			err = Unknown(name)
		case name == "evalsha":
			err = errors.New(cmp.Or(im.EvalSha, "NOSCRIPT No matching script"))
		default:
			reply, err = im.Answer(args)
		}
		if err != nil && !errors.Is(err, redis.Nil) {
			reply = err
		}
		if _, err := io.WriteString(conn, resp(reply)); err != nil {
			return
		}
	}
}

// subscribe hands the rest of a connection to the server.
func (im Imitation) subscribe(conn net.Conn, requests io.Reader) {
	server, err := net.Dial("tcp", im.Subscriptions)
	if err != nil {
		return
	}
	defer server.Close()
	go io.Copy(conn, server)
	_, _ = io.Copy(server, requests)
}

func Unknown(name string) error { return fmt.Errorf("ERR unknown command '%s'", name) }

func readRequest(in *bufio.Reader) ([]string, error) {
	var n int
	if _, err := fmt.Fscanf(in, "*%d\r\n", &n); err != nil {
		return nil, err
	}
	args := make([]string, n)
	for i := range args {
		if _, err := fmt.Fscanf(in, "$%d\r\n", &n); err != nil {
			return nil, err
		}
		arg := make([]byte, n+2)
		if _, err := io.ReadFull(in, arg); err != nil {
			return nil, err
		}
		args[i] = string(arg[:n])
	}
	args[0] = strings.ToLower(args[0])
	return args, nil
}

func resp(value any) string {
	switch v := value.(type) {
	case error:
		return "-" + v.Error() + "\r\n"
	case int64:
		return fmt.Sprintf(":%d\r\n", v)
	case string:
		if v == "PONG" {
			return "+PONG\r\n"
		}
		return fmt.Sprintf("$%d\r\n%s\r\n", len(v), v)
	case []string:
		return array(v)
	case []any:
		return array(v)
	}
	return "$-1\r\n"
}

func array[T any](items []T) string {
	text := fmt.Sprintf("*%d\r\n", len(items))
	for _, item := range items {
		text += resp(item)
	}
	return text
}

const Refused = "{err = 'ERR This Redis command is not allowed from script'}"

// InScripts imitates a server on which a command behaves differently inside scripts. instead is a Lua expression for
// its reply.
func InScripts(server *redis.Client, command, instead string) Imitation {
	prologue := fmt.Sprintf(`local real = redis
local function try(name, ...)
  if string.upper(name) == '%s' then return %s end
  return real.pcall(name, ...)
end
local function call(...)
  local reply = try(...)
  if type(reply) == 'table' and reply.err then error(reply.err) end
  return reply
end
local redis = setmetatable({call = call, pcall = try}, {__index = real})
`, command, instead)
	return Imitation{Subscriptions: server.Options().Addr, Answer: func(args []string) (any, error) {
		if args[0] == "eval" {
			args[1] = prologue + args[1]
		}
		return Forward(server, args)
	}}
}

// Interpret runs an EVAL outside the server, and sends it the script's calls one by one.
func Interpret(server *redis.Client, args []string) (any, error) {
	l := lua.NewState()
	defer l.Close()
	var keys int
	if _, err := fmt.Sscan(args[2], &keys); err != nil {
		return nil, err
	}
	for name, values := range map[string][]string{"KEYS": args[3 : 3+keys], "ARGV": args[3+keys:]} {
		table := l.NewTable()
		for _, v := range values {
			table.Append(lua.LString(v))
		}
		l.SetGlobal(name, table)
	}
	call := func(l *lua.LState) int {
		command := make([]string, l.GetTop())
		for i := range command {
			command[i] = l.Get(i + 1).String()
		}
		reply, err := Forward(server, command)
		if err != nil && !errors.Is(err, redis.Nil) {
			l.RaiseError("%v", err)
		}
		l.Push(toLua(l, reply))
		return 1
	}
	l.SetGlobal("redis", l.SetFuncs(l.NewTable(), map[string]lua.LGFunction{"call": call, "pcall": call}))
	if err := l.DoString(args[1]); err != nil {
		return nil, fmt.Errorf("ERR %q", err)
	}
	return fromLua(l.Get(-1)), nil
}

func toLua(l *lua.LState, reply any) lua.LValue {
	switch v := reply.(type) {
	case int64:
		return lua.LNumber(v)
	case string:
		return lua.LString(v)
	case []any:
		table := l.NewTable()
		for _, item := range v {
			table.Append(toLua(l, item))
		}
		return table
	}
	return lua.LFalse
}

func fromLua(value lua.LValue) any {
	switch v := value.(type) {
	case lua.LNumber:
		return int64(v)
	case lua.LString:
		return string(v)
	case *lua.LTable:
		items := make([]any, v.Len())
		for i := range items {
			items[i] = fromLua(v.RawGetInt(i + 1))
		}
		return items
	}
	return nil
}

// DialAfter connects, after the address's delay, to a node in memory that answers with empty lists.
func DialAfter(delays map[string]time.Duration) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) {
		select {
		case <-time.After(delays[addr]):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		client, node := net.Pipe()
		go func() {
			for in := bufio.NewReader(node); ; {
				args, err := readRequest(in)
				if err != nil {
					return
				}
				var reply any = []any{}
				if args[0] == "hello" {
					reply = Unknown("hello")
				} else if args[0] == "ping" {
					reply = "PONG"
				}
				_, _ = io.WriteString(node, resp(reply))
			}
		}()
		return client, nil
	}
}
