package events

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// The events of a key have the number of the database in their names, and the server is
// asked for it, as the client's options do not always tell.
func TestKeyspaceEventsUseTheKeysDatabase(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	inThree := server.Client(func(o *redis.Options) { o.DB = 3 })
	sentinels := redistest.StartSentinels(t, 0, 1)
	options := &redis.FailoverOptions{MasterName: sentinels.Name, SentinelAddrs: sentinels.Addrs(), DB: 3}
	other, byCluster := redis.NewFailoverClient(options), redis.NewFailoverClusterClient(options)
	t.Cleanup(func() {
		other.Close()
		byCluster.Close()
	})
	for name, clients := range map[string][2]redis.UniversalClient{
		"SELECT as it connects": {server.Client(func(o *redis.Options) {
			o.OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
		}), inThree},
		"wrapped":                  {harness.MeteredClient{UniversalClient: inThree}, inThree},
		"NewFailoverClusterClient": {byCluster, other},
	} {
		t.Run(name, func(t *testing.T) {
			m := harness.NewManager(t, clients[0], redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
			require.NoError(t, clients[1].Set(ctx, "key", "another program's", time.Hour).Err())
			l := m.Lock(ctx, "key", time.Minute)
			harness.Eventually(t, "the key's events are heard", func() bool {
				return clients[1].Publish(ctx, "__keyspace@3__:key", "nothing").Val() == 1 && inside.Of(m).SawNoiseEvent("key")
			})
			require.NoError(t, clients[1].Del(ctx, "key").Err())
			harness.Serve(t, l)
		})
	}
}

// So has a holder whose key is deleted, though nobody has waited for a key yet.
func TestDeletionIsDetectedInAnyDatabase(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t, "--notify-keyspace-events", "Kgxe")
	inThree := server.Client(func(o *redis.Options) { o.DB = 3 })
	l := harness.Acquire(t, harness.NewManager(t, server.Client(func(o *redis.Options) {
		o.OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
	})), "key", time.Hour)
	harness.Eventually(t, "the key's events are heard", func() bool { return inThree.Publish(ctx, "__keyspace@3__:key", "nothing").Val() == 1 })
	require.NoError(t, inThree.Del(ctx, "key").Err())
	harness.Receive(t, l.Done())
}

// Where the server may not be asked and the client does not tell, nothing is guessed.
func TestRequiredEventsOfAnUnknownDatabase(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := harness.ACLClient(t, server, append([]string{"+config|get", "+config|set", "+select"}, harness.ACLRules...))
	client.Options().OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
	_, err := redislock.NewLockManager(client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	require.ErrorContains(t, err, "cannot determine the database number")
}

// Events of a key by the same name in another database tell nothing of this one. Where it
// cannot be told which database it is, none are listened to, until it can.
func TestNoKeyspaceSubscriptionForAnUnknownDatabase(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t, "--notify-keyspace-events", "Kgxe", "--slowlog-log-slower-than", "0", "--slowlog-max-len", "100000")
	client := harness.ACLClient(t, server, append([]string{"+config|get", "+select"}, harness.ACLRules...))
	client.Options().OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.Select(ctx, 3).Err() }
	admin, inThree := server.Client(nil), server.Client(func(o *redis.Options) { o.DB = 3 })
	channels := func() []string { return admin.PubSubChannels(ctx, "__keyspace@*").Val() }
	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithPrefix("app:"), redislock.WithLogger(log.Logger()))
	var waiting []*redislock.Lock
	for _, key := range []string{"a", "b"} {
		require.NoError(t, inThree.Set(ctx, "app:"+key, "another program's", time.Hour).Err())
		waiting = append(waiting, m.Lock(ctx, key, time.Minute))
	}
	harness.Eventually(t, "said", func() bool { return strings.Contains(log.String(), "cannot determine the database number") })
	harness.AwaitWaiters(t, inThree, "app:a", 1)
	require.Empty(t, channels())

	require.NoError(t, admin.Do(ctx, "acl", "setuser", "locker", "+client|info").Err())
	harness.Eventually(t, "it listens to the events of both keys", func() bool { return len(channels()) == 2 })
	require.ElementsMatch(t, []string{"__keyspace@3__:app:a", "__keyspace@3__:app:b"}, channels())
	// The first look at the channels can come before a wrong subscription. The slow log has every command.
	commands, err := admin.SlowLogGet(ctx, -1).Result()
	require.NoError(t, err)
	var subscribed []string
	for _, command := range commands {
		if command.Args[0] == "subscribe" {
			subscribed = append(subscribed, command.Args[1:]...)
		}
	}
	require.Contains(t, subscribed, "__keyspace@3__:app:a")
	require.NotContains(t, strings.Join(subscribed, " "), "__keyspace@0__")
	require.NoError(t, inThree.Del(ctx, "app:a", "app:b").Err())
	for _, l := range waiting {
		harness.Serve(t, l)
	}
}

// eventFlags are the server's.
func eventFlags(client *redis.Client) string {
	return client.ConfigGet(ctx, "notify-keyspace-events").Val()["notify-keyspace-events"]
}

// G12: an application that starts later may set its own flags only if it finds none.
func TestDefaultManagerWritesNoConfiguration(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithLogger(log.Logger()))
	require.NoError(t, client.Set(ctx, "key", "another program's", time.Hour).Err())
	l := m.Lock(ctx, "key", time.Minute)
	harness.Eventually(t, "looked at the flags", func() bool { return strings.Contains(log.String(), "keyspace events") })
	require.Empty(t, eventFlags(client))
	require.Regexp(t, `whether to turn events on.*docs/redis\.md#keyspace-events`, log.String())

	require.NoError(t, client.ConfigSet(ctx, "notify-keyspace-events", "Kgxe").Err())
	harness.AwaitEvents(t, m, client, "key")
	require.NoError(t, client.Del(ctx, "key").Err())
	harness.Serve(t, l)
}

func TestKeyspaceAutoSetsFlagsOnAServerWithoutAny(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	m := harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceAuto))
	require.NoError(t, client.Set(ctx, "key", "another program's", time.Hour).Err())
	m.Lock(ctx, "key", time.Minute)
	harness.Eventually(t, "set the flags", func() bool { return inside.MissingFlags(eventFlags(client)) == "" })
}

// Redis does not show "n" beside "A": to write back what was read would switch it off.
func TestFlagsThatCannotBeMergedAreLeftAlone(t *testing.T) {
	harness.Parallel(t)
	client := redistest.Start(t).Client(nil)
	err := client.ConfigSet(ctx, "notify-keyspace-events", "AEn").Err()
	if err != nil && strings.Contains(err.Error(), "Invalid argument") {
		t.Log("this Redis is older than 7.0 and has no events of new keys, which could be lost")
		return
	}
	require.NoError(t, err)
	_, err = redislock.NewLockManager(client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	require.ErrorContains(t, err, "left alone")

	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithLogger(log.Logger()), redislock.WithKeyspaceEvents(redislock.KeyspaceAuto))
	require.NoError(t, client.Set(ctx, "key", "another program's", time.Hour).Err())
	l := m.Lock(ctx, "key", time.Minute)
	harness.Eventually(t, "said", func() bool { return strings.Contains(log.String(), "left alone") })
	created := client.Subscribe(ctx, "__keyevent@0__:new")
	defer created.Close()
	_, err = created.Receive(ctx)
	require.NoError(t, err)
	require.NoError(t, client.Set(ctx, "another", "", 0).Err())
	within, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err = created.ReceiveMessage(within)
	require.NoError(t, err, "events of new keys were switched off")
	require.NoError(t, l.Unlock())
}

func TestEventsThatAreSwitchedOnAreLogged(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t, "--notify-keyspace-events", "El")
	var log harness.LogBuffer
	harness.NewManager(t, server.Client(nil), redislock.WithLogger(log.Logger()), redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	for _, part := range []string{"level=INFO", "server=" + server.Addr, "before=lE", "after=lEKgxe", "KeyspacePassive"} {
		require.Contains(t, log.String(), part)
	}
}

// An unset field of a configuration must not change the server.
func TestZeroKeyspaceModeIsTheDefault(t *testing.T) {
	require.Zero(t, redislock.KeyspacePassive)
}

func TestKeyspaceModesHaveNames(t *testing.T) {
	for mode, name := range map[redislock.KeyspaceMode]string{
		redislock.KeyspaceAuto: "KeyspaceAuto", redislock.KeyspaceRequired: "KeyspaceRequired",
		redislock.KeyspaceOff: "KeyspaceOff", redislock.KeyspacePassive: "KeyspacePassive", 17: "KeyspaceMode(17)",
	} {
		require.Equal(t, name, mode.String())
	}
	_, err := redislock.NewLockManager(redis.NewClient(&redis.Options{}), redislock.WithKeyspaceEvents(17))
	require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	require.ErrorContains(t, err, "KeyspaceMode(17)")
}
