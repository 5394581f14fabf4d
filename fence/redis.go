package fence

import (
	"context"
	_ "embed"
	"errors"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

//go:embed check.lua
var checkScript string

// Eval runs a Lua script that writes to Redis, as client.Eval does. If a higher token has been seen for the resource,
// it does nothing and fails with ErrStale. The check and the script form one atomic step. The same token passes any
// number of times.
//
//	fence.Eval(ctx, client, lock.Key(), lock.Token(),
//		`return redis.call('SET', KEYS[1], ARGV[1])`, []string{"order:42:state"}, "paid")
//
// The highest token is stored in its own key, redislock:highest:{resource}, for a week after the last call. A holder
// that was paused for longer is accepted again. In a Redis Cluster the script's keys must be in the same slot as the
// resource name, for example "{order:42}:state" for "order:42".
//
// A script without a result returns nil. The call takes one round trip, or two if the server does not know the script
// yet, and is limited by ctx and the client's timeouts. A client that retries requests may run the script twice.
func Eval(ctx context.Context, client redis.Scripter, resource string, token int64, script string, keys []string, args ...any) (any, error) {
	if err := valid(resource, token); err != nil {
		return nil, err
	}
	keys = append(keys[:len(keys):len(keys)], protocol.HighestOf(resource))
	args = append(args[:len(args):len(args)], token)
	reply, err := redis.NewScript(checkScript+script).Run(ctx, client, keys, args...).Result()
	if errors.Is(err, redis.Nil) {
		return nil, nil
	}
	if err != nil {
		if text, stale := strings.CutPrefix(err.Error(), "STALE "); stale {
			if highest, e := strconv.ParseInt(text, 10, 64); e == nil {
				return nil, &StaleError{resource, token, highest}
			}
		}
		return nil, err
	}
	return reply, nil
}
