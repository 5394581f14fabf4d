//go:build unix

package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
)

// A right is a permission that the Redis user needs, with a command that tests for it. An entry without a name only
// cleans up.
type right struct {
	name string
	args []any
}

// isOnKey reports whether the command's first argument is a key with the given prefix.
func (r right) isOnKey(prefix string) bool {
	return len(r.args) > 1 && strings.HasPrefix(fmt.Sprint(r.args[1]), prefix)
}

// rightsFor returns the rights that every user needs, and those that leaders and lists need. The commands change
// nothing but the scratch keys, which last for a minute at most.
func rightsFor(scratch string) (needed, leading, listing []right) {
	text, count, set, hash := scratch, scratch+":count", scratch+":set", scratch+":hash"
	needed = []right{
		{"+set", []any{"SET", text, "x", "PX", 60000}},
		{"+get", []any{"GET", text}},
		{"+mget", []any{"MGET", text}},
		{"+incr", []any{"INCR", count}},
		{"+incrby", []any{"INCRBY", count, 1}},
		{"+pexpire", []any{"PEXPIRE", count, 60000}},
		{"+pttl", []any{"PTTL", count}},
		{"+exists", []any{"EXISTS", text}},
		{"+time", []any{"TIME"}},
		{"+zadd", []any{"ZADD", set, 1, "x"}},
		{"", []any{"PEXPIRE", set, 60000}},
		{"+zscore", []any{"ZSCORE", set, "x"}},
		{"+zrange", []any{"ZRANGE", set, 0, 0}},
		{"+zrank", []any{"ZRANK", set, "x"}},
		{"+zrem", []any{"ZREM", set, "y"}},
		{"+zremrangebyrank", []any{"ZREMRANGEBYRANK", set, 5, 6}},
		{"+zpopmin", []any{"ZPOPMIN", set}},
		{"+eval", []any{"EVAL", "return 1", 1, text}},
		{"+evalsha", []any{"EVALSHA", strings.Repeat("0", 40), 1, text}},
		{"+publish", []any{"PUBLISH", "redislock:grant:doctor", "x"}},
		{"+pubsub|numsub", []any{"PUBSUB", "NUMSUB", "redislock:grant:doctor"}},
		{"+ping", []any{"PING"}},
		{"+del", []any{"DEL", text, count, set}},
	}
	leading = []right{
		{"+hset", []any{"HSET", hash, "x", "y"}},
		{"", []any{"PEXPIRE", hash, 60000}},
		{"+hget", []any{"HGET", hash, "x"}},
		{"+hgetall", []any{"HGETALL", hash}},
		{"+hexists", []any{"HEXISTS", hash, "x"}},
		{"+hmget", []any{"HMGET", hash, "x"}},
		{"", []any{"DEL", hash}},
	}
	listing = []right{
		{"+scan", []any{"SCAN", 0, "COUNT", 1}},
		{"+getrange", []any{"GETRANGE", text, 0, 0}},
	}
	return needed, leading, listing
}

// mayWait tests the right that WithReplicas needs. It waits for no replica.
var mayWait = right{"+wait", []any{"WAIT", 0, 1}}

// lacking returns the names of those rights that the user lacks on a server.
func lacking(ctx context.Context, node *redis.Client, rights ...right) (missing []string, err error) {
	for _, r := range rights {
		err := node.Do(ctx, r.args...).Err()
		if err != nil && (!connect.IsAnswer(err) || connect.RefusesLogin(err)) {
			return nil, err
		}
		if !connect.IsDenied(err) || r.name == "" {
			continue
		}
		name := r.name
		switch text := err.Error(); {
		case strings.Contains(text, "permissions to run"): // this error may have the user's name in it
		case strings.Contains(text, "channel"):
			name = "&redislock:*"
		case strings.Contains(text, "key") && !strings.HasPrefix(name, "~"):
			name = "~redislock:*"
		}
		if !slices.Contains(missing, name) {
			missing = append(missing, name)
		}
	}
	return missing, nil
}

// neededRights returns the rights without which these callers get no lock.
func (t trial) neededRights() []right {
	needed, _, _ := rightsFor(t.scratch)
	if t.Poll.On() && !t.quorum {
		needed = slices.DeleteFunc(needed, func(r right) bool { return slices.Contains([]string{"+time", "+publish", "+pubsub|numsub"}, r.name) })
	}
	if t.prefix+t.Key != DefaultKey {
		needed = append(needed, t.rightToKey())
	}
	return needed
}

// rightToKey works on any node of a cluster, which checks permissions before it redirects a client.
func (t trial) rightToKey() right {
	return right{"~" + t.prefix + t.Key, []any{"GET", t.prefix + t.Key}}
}

// lackingOnReplica returns the rights that the user would miss after a failover. A replica checks permissions before
// it refuses a write.
func (t trial) lackingOnReplica(ctx context.Context, replica *redis.Client) ([]string, error) {
	rights := append(t.neededRights(), mayWait, right{"+info", []any{"INFO", "server"}})
	if db := t.node.Options().DB; db != 0 {
		rights = append(rights, right{"+select", []any{"SELECT", db}})
	}
	if t.queues() && t.cluster {
		rights = append(rights, right{"+spublish", []any{"SPUBLISH", t.scratch, "x"}}, right{"+pubsub|shardnumsub", []any{"PUBSUB", "SHARDNUMSUB", t.scratch}})
	}
	missing, err := lacking(ctx, replica, rights...)
	if err != nil || !t.queues() {
		return missing, err
	}
	name, subscribe := "+subscribe", replica.Subscribe
	if t.cluster {
		name, subscribe = "+ssubscribe", replica.SSubscribe
	}
	sub := subscribe(ctx, t.scratch)
	defer connect.Discard(sub)
	switch _, err := sub.ReceiveTimeout(ctx, messageWithin); {
	case !connect.IsAnswer(err):
		return missing, err
	case connect.IsDenied(err) && strings.Contains(err.Error(), "permissions to run"): // PUBLISH has tested the channels
		missing = append(missing, name)
	}
	return missing, nil
}

// rights tests the user's permissions.
func (t trial) rights(ctx context.Context) {
	needed := t.neededRights()
	_, leading, listing := rightsFor(t.scratch)
	lacks := func(rights ...right) ([]string, error) { return lacking(ctx, t.node, rights...) }
	if t.prefix+t.Key == DefaultKey { // any other key is among the needed rights
		if missing, _ := lacks(t.rightToKey()); missing != nil {
			t.mu.Lock()
			t.keyDenied = true
			t.mu.Unlock()
		}
	}
	const check = "rights"
	unknown := t.unknownCommands(ctx, needed)
	if slices.ContainsFunc(unknown, t.isEssential) {
		t.add(t.name, check, bad, "the server does not know %s, which locks need: see rename-command in its configuration", strings.Join(unknown, " "))
	} else if unknown != nil {
		t.add(t.name, check, warning, "the server does not know %s, which some calls use: see rename-command in its configuration", strings.Join(unknown, " "))
	}
	missing, err := lacks(needed...)
	switch {
	case err != nil:
		t.add(t.name, check, bad, "cannot be checked: %v", err)
		return
	case missing != nil:
		t.add(t.name, check, bad, "the user lacks %s", strings.Join(missing, " "))
	case unknown == nil:
		t.add(t.name, check, good, "the user has the permissions that locks need")
	}
	if missing, _ := lacks(leading...); missing != nil {
		t.add(t.name, check, warning, "to tell others who leads, the user needs %s as well", strings.Join(missing, " "))
	}
	if missing, _ := lacks(listing...); missing != nil {
		t.add(t.name, check, warning, "for ls, top and serve, the user needs %s as well", strings.Join(missing, " "))
	}
}

// isEssential reports whether exclusive locks or their tokens depend on a command.
func (t trial) isEssential(command string) bool {
	switch command {
	case "ZREMRANGEBYRANK":
		return false
	case "MGET":
		return t.quorum
	case "EXISTS", "INCRBY", "ZADD", "ZPOPMIN", "ZRANGE", "ZRANK", "ZREM", "ZSCORE":
		return !t.quorum && !t.Poll.On()
	}
	return true
}

// unknownCommands returns the commands on keys that the server does not know, as after rename-command.
func (t trial) unknownCommands(ctx context.Context, rights []right) (unknown []string) {
	for _, r := range rights {
		if r.name != "" && t.isUnknown(ctx, r) {
			unknown = append(unknown, r.args[0].(string))
		}
	}
	return unknown
}

func isUnknownCommand(err error) bool {
	return redis.HasErrorPrefix(err, "unknown command") || redis.HasErrorPrefix(err, "unsupported command")
}

// isUnknown asks in a script if it can, because a proxy may know fewer commands than its server. A known command fails
// there too, for lack of arguments.
func (t trial) isUnknown(ctx context.Context, r right) bool {
	switch command := r.args[0]; {
	case command == "EVALSHA": // which no script may call
		return isUnknownCommand(t.node.Do(ctx, r.args...).Err())
	case r.isOnKey(t.scratch):
		err := t.eval(ctx, "return redis.call(ARGV[1])", command).Err()
		return connect.IsAnswer(err) && strings.Contains(err.Error(), "command called from") // "Unknown Redis command called from script"
	}
	return false
}
