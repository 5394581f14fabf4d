//go:build unix

package doctor

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
)

// This file has doctor's experiments with scripts. A compatible server or a proxy may accept a command and refuse it
// inside a script, or run a script with other guarantees than Redis gives.

// usePolling is the remedy for all that only the line in Redis needs.
const usePolling = "use WithPolling in programs and --poll here, which wait without a queue"

// trivial is a script that any server can run. Its digest is written out, because FIPS 140 mode forbids SHA-1.
const trivial, trivialDigest = "return 1", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"

// scripts examines how the server runs scripts.
func (t trial) scripts(ctx context.Context) {
	if err := t.eval(ctx, trivial).Err(); err != nil {
		remedy := "enable Lua scripts on the server"
		if !connect.IsAnswer(err) || connect.IsDenied(err) {
			remedy = "see the connection and the user's rights"
		}
		t.add(t.name, "scripts", bad, "EVAL fails (%v), and every lock needs it: %s", err, remedy)
		return
	}
	t.evalSha(ctx)
	t.clock(ctx)
	t.atomicity(ctx)
	if !t.cluster {
		t.shards(ctx)
	}
	if t.queues() {
		t.messages(ctx)
	} else {
		t.notices(ctx)
	}
}

// spread is how many random keys it takes to reach more than one shard behind an endpoint. With two shards, they all
// miss one of them once in four billion times.
const spread = 32

func (t trial) eval(ctx context.Context, script string, args ...any) *redis.Cmd {
	return t.client.Eval(ctx, script, []string{t.scratch}, args...)
}

// EvalSha checks that the script that has just run can be called by its digest. A proxy may refuse that in any words.
func (t trial) evalSha(ctx context.Context) {
	switch err := t.client.EvalSha(ctx, trivialDigest, []string{t.scratch}).Err(); {
	case err == nil, redis.HasErrorPrefix(err, "NOSCRIPT"): // after which the library sends the text
	case connect.IsDenied(err), isUnknownCommand(err): // rights reports these
	default:
		t.add(t.name, "scripts", bad, "EVALSHA fails (%v), and locks need it: allow it, or connect without the proxy", err)
	}
}

// clock checks that a script may read the server's clock, and write afterwards.
func (t trial) clock(ctx context.Context) {
	const check = "scripts"
	switch err := t.eval(ctx, "redis.call('TIME') return redis.call('SET', KEYS[1], '0', 'PX', '60000')").Err(); {
	case err == nil:
		t.add(t.name, check, good, "they may read the server's clock")
	case !connect.IsAnswer(err):
		t.add(t.name, check, bad, "cannot be checked: %v", err)
	case t.Poll.On() && !t.quorum:
		t.add(t.name, check, warning, "they may not call TIME, and polling does without it, but Resume and WithSteal fail, "+
			"and tokens restart from the caller's clock if Redis loses data")
	case t.quorum:
		t.add(t.name, check, bad, "they may not call TIME (%v), which a quorum needs: allow it, or use another server", err)
	default:
		t.add(t.name, check, bad, "they may not call TIME (%v), so no key can be locked: allow it, or %s", err, usePolling)
	}
}

// watchOwnWrite returns 1 if another client writes the key while the script runs. It takes Redis under a millisecond.
const watchOwnWrite = `
local mine = redis.call('INCR', KEYS[1])
redis.call('PEXPIRE', KEYS[1], '60000')
for i = 1, 300 do
  if tonumber(redis.call('GET', KEYS[1])) ~= mine then return 1 end
end
return 0`

// atomicity makes scripts of several connections race for one key. It can show that they are not atomic, and never
// prove that they are.
func (t trial) atomicity(ctx context.Context) {
	const check, connections, rounds, perRound = "atomicity", 4, 5, 5
	var (
		ran, interleaved atomic.Int64
		failures         [connections]error
		wg               sync.WaitGroup
	)
	for i := range connections {
		wg.Go(func() {
			for round := 0; round < rounds && interleaved.Load() == 0 && failures[i] == nil; round++ {
				pipe := t.client.Pipeline() // so that the scripts overlap however far away the server is
				var calls [perRound]*redis.Cmd
				for j := range calls {
					calls[j] = pipe.Eval(ctx, watchOwnWrite, []string{t.scratch})
				}
				_, failures[i] = pipe.Exec(ctx)
				for _, call := range calls {
					if n, err := call.Int64(); err == nil {
						ran.Add(1)
						interleaved.Add(n)
					}
				}
			}
		})
	}
	wg.Wait()
	t.client.Del(ctx, t.scratch)
	if interleaved.Load() > 0 {
		t.add(t.name, check, bad, "a key changed while a script ran, so scripts are not atomic and two callers can hold one lock: "+
			"make them atomic (Garnet: --lua-transaction-mode), or use another server")
	} else if err := cmp.Or(failures[:]...); err != nil {
		t.add(t.name, check, warning, "cannot be checked: %v", err)
	} else {
		t.add(t.name, check, good, "none of %d scripts on %d connections saw another's write", ran.Load(), connections)
	}
}

// shards looks for a proxy that sends a script to the server of its first key, wherever its other keys belong. The
// library's scripts and its plain commands would then count tokens in different fences.
func (t trial) shards(ctx context.Context) {
	const check, pairs = "shards", spread
	var keys [pairs][]string
	for i := range keys {
		keys[i] = []string{scratchKey(""), scratchKey("")}
	}
	each := func(send func(pipe redis.Pipeliner, keys []string)) []redis.Cmder {
		pipe := t.client.Pipeline()
		for _, pair := range keys {
			send(pipe, pair)
		}
		all, _ := pipe.Exec(ctx) // each command has its error
		return all
	}
	writes := each(func(pipe redis.Pipeliner, keys []string) {
		pipe.Eval(ctx, "return redis.call('SET', KEYS[2], 'x', 'PX', '60000')", keys)
	})
	reads := each(func(pipe redis.Pipeliner, keys []string) { pipe.Get(ctx, keys[1]) })
	each(func(pipe redis.Pipeliner, keys []string) { pipe.Eval(ctx, "return redis.call('DEL', KEYS[2])", keys) })
	refused, unseen := 0, 0
	for i := range pairs {
		err := cmp.Or(writes[i].Err(), reads[i].Err())
		switch {
		case err == nil:
		case errors.Is(err, redis.Nil):
			unseen++
		case strings.Contains(err.Error(), "CROSSSLOT"):
			refused++
		default:
			t.add(t.name, check, warning, "cannot be checked: %v", err)
			return
		}
	}
	switch {
	case unseen > 0:
		cause := fmt.Sprintf("GET did not find %d of %d keys that a script had just written, so a proxy spreads keys over independent servers, "+
			"or reads from replicas", unseen, pairs)
		if t.queues() {
			t.add(t.name, check, bad, "%s. Fencing tokens can fall: connect to one master or to a Redis Cluster, or %s", cause, usePolling)
		} else {
			t.add(t.name, check, warning, "%s. A key that it sends to another server while it is held gets a second holder: "+
				"keep its list of servers fixed, also when one fails", cause)
		}
	case refused > 0:
		t.add(t.name, check, good, "one endpoint in front of several shards, which keeps a script's keys in one slot")
	default:
		t.add(t.name, check, good, "scripts and plain commands see the same keys")
	}
}

// notices checks that a script may publish to a holder. Callers that wait without a queue get their locks either way.
func (t trial) notices(ctx context.Context) {
	if err := t.eval(ctx, "return redis.call('PUBLISH', 'redislock:grant:doctor', 'x')").Err(); connect.IsAnswer(err) {
		t.add(t.name, "messages", warning, "scripts may not call PUBLISH (%v). Locks work, "+
			"but a holder may learn only at its next renewal that its lock was taken away", err)
	}
}

// messageWithin is how long a subscription's confirmation or a message may take.
const messageWithin = 5 * time.Second

// messages checks the way of a grant: a script asks whether a waiter is subscribed, and publishes to it. An endpoint may
// keep a subscription on one of its shards, so the scripts run for many keys.
func (t trial) messages(ctx context.Context) {
	const check = "messages"
	channel, subscribe, count, publish := t.scratch, (*redis.Client).SSubscribe, "SHARDNUMSUB", "SPUBLISH"
	keys := []string{t.scratch}
	if !t.cluster {
		channel, subscribe, count, publish = "redislock:grant:doctor:"+rand.Text(), (*redis.Client).Subscribe, "NUMSUB", "PUBLISH"
		for len(keys) < spread {
			keys = append(keys, scratchKey(""))
		}
	}
	// least returns the lowest reply of the script over all keys.
	least := func(script, command string) (int64, error) {
		pipe := t.client.Pipeline()
		for _, key := range keys {
			pipe.Eval(ctx, script, []string{key}, command, channel)
		}
		replies, err := pipe.Exec(ctx)
		lowest := int64(math.MaxInt64)
		for _, reply := range replies {
			n, _ := reply.(*redis.Cmd).Int64()
			lowest = min(lowest, n)
		}
		return lowest, err
	}
	sub := subscribe(t.node, ctx, channel)
	defer connect.Discard(sub)
	defer context.AfterFunc(ctx, func() { sub.Close() })()

	if _, err := sub.ReceiveTimeout(ctx, messageWithin); err != nil {
		t.add(t.name, check, bad, "subscribing fails (%v), so a waiter cannot be told of its turn: allow it, or %s", err, usePolling)
		return
	}
	if _, err := least("return redis.call(ARGV[1], ARGV[2], 'x')", publish); err != nil {
		t.add(t.name, check, bad, "scripts may not call %s (%v), so a waiter is not told of its turn: allow it, or %s", publish, err, usePolling)
		return
	}
	for range keys {
		if _, err := sub.ReceiveTimeout(ctx, messageWithin); err != nil {
			t.add(t.name, check, bad, "a script's message did not reach its subscriber (%v), so a waiter is not told of its turn: "+
				"connect without the proxy, or %s", err, usePolling)
			return
		}
	}
	switch n, err := least("return redis.call('PUBSUB', ARGV[1], ARGV[2])[2]", count); {
	case err != nil:
		t.add(t.name, check, warning, "scripts may not call PUBSUB %s (%v), so a waiter that has died may be granted the lock, "+
			"and keep it for its TTL: allow it, or use short TTLs", count, err)
	case n == 0:
		t.add(t.name, check, bad, "PUBSUB %s in a script does not count a subscriber, so waiters are taken for dead: "+
			"connect without the proxy, or %s", count, usePolling)
	default:
		t.add(t.name, check, good, "a script sees a subscriber, and its message arrives")
	}
}
