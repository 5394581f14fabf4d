package fence

import (
	"context"
	_ "embed"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

//go:embed check.lua
var checkScript string

// checkLine is the check in one line, so that the line numbers in Redis's errors are those of the caller's script.
var checkLine = func() (joined string) {
	for line := range strings.Lines(checkScript) {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "--") {
			joined += line + " "
		}
	}
	return joined
}()

// withCheck returns the script with the check before its first statement. A shebang stays the first line.
func withCheck(script string) (string, error) {
	if !strings.HasPrefix(script, "#!") {
		return checkLine + script, nil
	}
	shebang, body, _ := strings.Cut(script, "\n")
	if strings.Contains(shebang, "no-writes") {
		return "", invalid("the script has the flag no-writes, but the check has to write the token")
	}
	return shebang + "\n" + checkLine + body, nil
}

// Eval runs a Lua script that writes to Redis, as client.Eval does. If a higher token has been seen for the resource,
// it does nothing and fails with [ErrStale]. The check and the script form one atomic step. The same token passes any
// number of times.
//
//	fence.Eval(ctx, client, lock.Key(), lock.Token(),
//		`return redis.call('SET', KEYS[1], ARGV[1])`, []string{"order:42:state"}, "paid")
//
// The highest token is stored in its own key, redislock:highest:{resource}. That key never expires, so only the
// allkeys-* eviction policies can remove it; https://github.com/redislock/redislock/blob/main/docs/fencing.md shows how
// to delete old ones. In a Redis Cluster the script's keys must be in the same slot as the resource name, for example
// "{order:42}:state" for "order:42".
//
// The script may begin with a shebang line such as "#!lua flags=allow-oom", but not with the flag no-writes.
//
// A script without a result returns nil. The call takes one round trip, and is limited by ctx and the client's
// timeouts. A client that retries requests may run the script twice.
func Eval(ctx context.Context, client redis.Scripter, resource string, token int64, script string, keys []string, args ...any) (any, error) {
	if err := usable(ctx, resource, token); err != nil {
		return nil, err
	}
	if client == nil {
		return nil, invalid("the client is nil")
	}
	script, err := withCheck(script)
	if err != nil {
		return nil, err
	}
	keys = append(keys[:len(keys):len(keys)], protocol.HighestOf(resource))
	args = append(args[:len(args):len(args)], token)
	reply, err := client.Eval(ctx, script, keys, args...).Result() // EVALSHA needs SHA-1, which FIPS 140 mode forbids
	if protocol.Classify(err) == protocol.Empty {
		return nil, nil
	}
	if err != nil {
		if text, stale := strings.CutPrefix(err.Error(), "STALE "); stale {
			if highest, e := strconv.ParseInt(text, 10, 64); e == nil && highest > token {
				return nil, &StaleError{resource, token, highest}
			}
		}
		return nil, err
	}
	return reply, nil
}
