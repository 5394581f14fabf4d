package pipeline

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/protocol"
)

// Every request passes the client's hooks once. A hook that rewrites keys is refused: it would have to know every command
// and script, and could still not rewrite channels, hash slots and the keys in messages. If it knew only SET, claims and
// scripts would lock different keys.

// RewritesKeys reports whether a client's hooks change the key of a command. It shows them some commands, with a context
// that has ended, and sends nothing. If they panic or take long, failRewritten is left to find out.
func RewritesKeys(client redis.UniversalClient) bool {
	hooks := goredis.HooksOf(client)
	if len(hooks) == 0 {
		return false
	}
	const key = "redislock-hook-test"
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	found, _ := Within(context.Background(), time.Second, func(context.Context) (found bool, _ error) {
		defer func() { _ = recover() }()
		many := func(_ context.Context, cmds []redis.Cmder) error {
			found = found || slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return isRewritten(cmd, key) })
			return nil
		}
		one := func(ctx context.Context, cmd redis.Cmder) error { return many(ctx, []redis.Cmder{cmd}) }
		single, batch := redis.ProcessHook(one), redis.ProcessPipelineHook(many)
		for _, hook := range slices.Backward(hooks) {
			if wrapped := hook.ProcessHook(single); wrapped != nil {
				single = wrapped
			}
			if wrapped := hook.ProcessPipelineHook(batch); wrapped != nil {
				batch = wrapped
			}
		}
		_ = single(ended, redis.NewStatusCmd(ended, "set", key, "", "xx")) // as in the application's own SET NX
		_ = batch(ended, []redis.Cmder{NewCommand("set", key, "", "xx"), NewCommand("eval", protocol.TextOf("scout.lua"), 1, key)})
		return found, nil
	})
	return found
}

// recordKeys records the keys of the commands, for failRewritten.
func (w *wire) recordKeys(cmds []redis.Cmder) {
	for _, cmd := range cmds {
		w.keys = append(w.keys, lockKeyOf(cmd))
	}
}

// failRewritten fails the commands whose keys a hook has changed since recordKeys. So a hook that RewritesKeys could not
// see, such as one that was added later, makes no caller a holder.
func (w *wire) failRewritten(cmds []redis.Cmder) {
	for i, cmd := range cmds {
		if isRewritten(cmd, w.keys[i]) {
			cmd.SetErr(protocol.ErrKeyRewritten)
		}
	}
	clear(w.keys)
	w.keys = w.keys[:0]
}

// isRewritten reports whether a command no longer has the key that it was made with.
func isRewritten(cmd redis.Cmder, key any) bool {
	found := lockKeyOf(cmd)
	if key == nil || found == nil || found == key {
		return false
	}
	return fmt.Sprintf("%s", found) != key // a hook may have changed only the type
}

// lockKeyOf returns the first key of a command that can take a lock, which is SET or a script, or nil.
func lockKeyOf(cmd redis.Cmder) any {
	switch args := cmd.Args(); {
	case len(args) > 3 && isScript(args) && args[2] != 0:
		return args[3]
	case len(args) > 1 && args[0] == "set":
		return args[1]
	}
	return nil
}

func isScript(args []any) bool { return args[0] == "evalsha" || args[0] == "eval" }
