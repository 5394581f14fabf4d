package harness

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// LongTimeouts is for a client that sends megabytes or thousands of commands, which a busy machine may take seconds for.
func LongTimeouts(o *redis.Options) { o.ReadTimeout, o.WriteTimeout = Patience, Patience }

// The library needs these rights and no others; as docs/redis.md has it.
var ACLRules = []string{
	"~app:*", "~redislock:*", "&redislock:*", "&__keyspace@*__:app:*",
	"+set", "+get", "+mget", "+incr", "+incrby", "+del", "+exists", "+pexpire", "+pttl", "+time",
	"+zadd", "+zpopmin", "+zrange", "+zrank", "+zrem", "+zremrangebyrank", "+zscore",
	"+eval", "+evalsha", "+publish", "+pubsub|numsub", "+subscribe", "+unsubscribe", "+ping",
}

func ACLClient(t *testing.T, server *redistest.Server, rules []string) *redis.Client {
	t.Helper()
	admin := server.Client(nil)
	args := []any{"acl", "setuser", "locker", "reset", "resetchannels", "on", ">secret"} // of Redis 6.2 all channels are open at first
	for _, rule := range rules {
		args = append(args, rule)
	}
	require.NoError(t, admin.Do(ctx, args...).Err())
	return server.Client(func(o *redis.Options) { o.Username, o.Password = "locker", "secret" })
}

func SlotOwner(t *testing.T, c *redistest.Cluster, slot int) *redisserver.Server {
	t.Helper()
	owner, err := c.Owner(slot)
	require.NoError(t, err)
	return owner
}

// OtherMaster returns a master that does not serve the slot.
func OtherMaster(t *testing.T, c *redistest.Cluster, slot int) *redisserver.Server {
	t.Helper()
	owner := SlotOwner(t, c, slot)
	if owner == c.Servers[0] {
		return c.Servers[1]
	}
	return c.Servers[0]
}

// StartReplica starts a replica of the server, and returns when it is in sync and
// confirms what it gets: it may take a second more until the server listens to it.
func StartReplica(t *testing.T, of *redistest.Server) *redistest.Server {
	host, port, err := net.SplitHostPort(of.Addr)
	require.NoError(t, err)
	replica := redistest.Start(t, "--replicaof", host, port)
	info := replica.Client(nil)
	Eventually(t, "the replica is in sync", func() bool {
		values, err := info.InfoMap(ctx, "replication").Result()
		return err == nil && values["Replication"]["master_link_status"] == "up"
	})
	master := of.Client(nil)
	values, err := master.InfoMap(ctx, "replication").Result()
	require.NoError(t, err)
	all, err := strconv.Atoi(values["Replication"]["connected_slaves"])
	require.NoError(t, err)
	Eventually(t, "the replica confirms", func() bool {
		pipe := master.Pipeline() // WAIT is about its own connection
		pipe.Set(ctx, "warm", "", 0)
		pipe.Del(ctx, "warm")
		confirmed := pipe.Do(ctx, "wait", all, 1000)
		_, err := pipe.Exec(ctx)
		return err == nil && confirmed.Val() == int64(all)
	})
	return replica
}

// WaitForReplicas waits until the replicas have all that the master has.
func WaitForReplicas(client *redis.Client, n int) error {
	_, err := client.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		pipe.Incr(ctx, "a write")
		pipe.Do(ctx, "wait", n, 5000)
		pipe.Del(ctx, "a write")
		return nil
	})
	return err
}

// CommandStat returns the server's time for a command, in us, and the calls of it,
// since it was asked to count anew.
func CommandStat(b testing.TB, client *redis.Client, name string) (us, calls float64) {
	stats, err := client.InfoMap(ctx, "commandstats").Result()
	if err != nil {
		b.Fatal(err)
	}
	text := stats["Commandstats"]["cmdstat_"+name]
	if _, err := fmt.Sscanf(text, "calls=%g,usec=%g,", &calls, &us); err != nil {
		b.Fatalf("%s: %q: %v", name, text, err)
	}
	return us, calls
}

// An Address is one that leads new connections to another server when it is told to,
// as a name or a virtual address does.
type Address struct{ LeadsTo atomic.Pointer[string] }

func NewAddress(server string) *Address {
	a := new(Address)
	a.LeadsTo.Store(&server)
	return a
}

func (a *Address) Client(t *testing.T) *redis.Client {
	client := redis.NewClient(&redis.Options{
		Addr: "127.0.0.1:1", // not looked up
		Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, *a.LeadsTo.Load())
		},
	})
	t.Cleanup(func() { client.Close() })
	return client
}

// HandOverTo has a replica take over, without the loss of a write, and waits until the
// old master follows it.
func HandOverTo(t *testing.T, master, replica *redistest.Server) {
	t.Helper()
	host, port, err := net.SplitHostPort(replica.Addr)
	require.NoError(t, err)
	old := master.Client(nil)
	require.NoError(t, old.Do(ctx, "failover", "to", host, port).Err())
	Eventually(t, "the old master follows the new one", func() bool {
		values, err := old.InfoMap(ctx, "replication").Result()
		return err == nil && values["Replication"]["role"] == "slave" && values["Replication"]["master_link_status"] == "up"
	})
}

// BackdateMarker writes a marker of the restart guard that is two hours old, so that a shorter guard has no pause.
func BackdateMarker(t *testing.T, client redis.UniversalClient, marker string) {
	const backdate = `return redis.call('SET', KEYS[1], string.match(redis.call('INFO', 'replication'), 'master_replid:(%x+)') .. ' ' .. ARGV[1])`
	require.NoError(t, client.Eval(ctx, backdate, []string{marker}, time.Now().Add(-2*time.Hour).UnixMilli()).Err())
}

// WithEvents is the argument for a server that sends keyspace events. Only tests about those use it.
var WithEvents = []string{"--notify-keyspace-events", "Kgxe"}
