//go:build unix

package main

import (
	"context"
	"hash/crc32"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestDoctorNamesAllThatPersistenceNeeds(t *testing.T) {
	s, _, client := serve(t, "--appendfsync", "always") // which does nothing alone
	const remedy = "set appendonly yes and appendfsync always"
	says(t, findings(t, s, 0)["persistence"], levelWarning, remedy, "--restart-guard", "FLUSHALL")
	require.NoError(t, client.ConfigSet(t.Context(), "appendonly", "yes").Err())
	says(t, findings(t, s, 0)["persistence"], levelOK, "forgets no lock", "FLUSHALL")
	require.NoError(t, client.ConfigSet(t.Context(), "appendfsync", "no").Err())
	says(t, findings(t, s, 0)["persistence"], levelOK, "may forget", remedy, "--restart-guard", "FLUSHALL")
}

func TestDoctorDetectsAProxyOverIndependentServers(t *testing.T) {
	t.Parallel()
	servers := []*redis.Client{behind(t), behind(t)}
	s := imitation{subscriptions: servers[0].Options().Addr, answer: func(args []string) (any, error) {
		key := args[min(1, len(args)-1)]
		if args[0] == "eval" {
			key = args[3]
		}
		return forward(servers[crc32.ChecksumIEEE([]byte(key))%2], args)
	}}.start(t)
	all := findings(t, s, exit.Unhealthy)
	says(t, all["shards"], levelProblem, "independent servers", "tokens can fall", "connect to one master")
	says(t, all["atomicity"], levelOK)
	says(t, findings(t, s, 0, "--poll", "10ms")["shards"], levelWarning, "independent servers", "second holder")
}

func TestDoctorDetectsNonAtomicScripts(t *testing.T) {
	t.Parallel()
	server := behind(t)
	s := imitation{subscriptions: server.Options().Addr, answer: func(args []string) (any, error) {
		if args[0] == "eval" {
			return interpret(server, args)
		}
		return forward(server, args)
	}}.start(t)
	all := findings(t, s, exit.Unhealthy)
	says(t, all["atomicity"], levelProblem, "not atomic", "--lua-transaction-mode")
	says(t, all["shards"], levelOK)
}

func TestDoctorDetectsTwoHoldersBehindALoadBalancer(t *testing.T) {
	t.Parallel()
	servers := []*redis.Client{behind(t), behind(t)}
	var granted atomic.Bool // the first request for the lock goes to the other server
	s := imitation{subscriptions: servers[0].Options().Addr, answer: func(args []string) (any, error) {
		if args[0] == "eval" && args[3] == doctorKey && !granted.Swap(true) {
			return forward(servers[1], args)
		}
		return forward(servers[0], args)
	}}.start(t)
	says(t, findings(t, s, exit.Unhealthy)["handover"], levelProblem, "two callers held the lock", "connect to one master")
}

func TestDoctorProbesCommandsInsideScripts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command, instead, check string
		level                   string
		parts                   []string
	}{
		"no TIME":         {"TIME", refused, "scripts", levelProblem, []string{"may not call TIME", "WithPolling"}},
		"no PUBLISH":      {"PUBLISH", refused, "messages", levelProblem, []string{"may not call PUBLISH", "WithPolling"}},
		"lost messages":   {"PUBLISH", "1", "messages", levelProblem, []string{"did not reach", "WithPolling"}},
		"no PUBSUB":       {"PUBSUB", refused, "messages", levelWarning, []string{"may not call PUBSUB NUMSUB"}},
		"unseen waiters":  {"PUBSUB", "{'channel', 0}", "messages", levelProblem, []string{"taken for dead", "WithPolling"}},
		"nothing is lost": {"NONE", refused, "messages", levelOK, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code := 0
			if c.level == levelProblem {
				code = exit.Unhealthy
			}
			all := findings(t, inScripts(behind(t), c.command, c.instead).start(t), code)
			says(t, all[c.check], c.level, c.parts...)
			says(t, all["rights"], levelOK) // outside scripts, all of them work
		})
	}
}

func TestDoctorRecommendsPollingWithoutSubscribe(t *testing.T) {
	t.Parallel()
	server := behind(t)
	s := imitation{answer: func(args []string) (any, error) { return forward(server, args) }}.start(t)
	says(t, findings(t, s, exit.Unhealthy)["messages"], levelProblem, "subscribing fails", "WithPolling", "--poll")
	says(t, findings(t, s, 0, "--poll", "10ms")["handover"], levelOK)
}

func TestDoctorAcceptsAShardedEndpoint(t *testing.T) {
	t.Parallel()
	node := redis.NewClient(&redis.Options{Addr: redistest.StartCluster(t, 1, 0).Addrs()[0], Protocol: 2, ReadTimeout: within})
	t.Cleanup(func() { node.Close() })
	s := imitation{subscriptions: node.Options().Addr, answer: func(args []string) (any, error) {
		if args[0] == "cluster" {
			return nil, unknown(args[0])
		}
		return forward(node, args)
	}}.start(t)
	all := findings(t, s, 0)
	says(t, all["shards"], levelOK, "several shards")
	says(t, all["messages"], levelOK)
	says(t, all["handover"], levelOK)
	require.Empty(t, node.Keys(t.Context(), "redislock:doctor*").Val())

	holder := s.start(t, "run", "key", "-c", "echo held; exec sleep 600")
	require.Equal(t, "held", holder.line())
	require.Contains(t, s.output(t, 0, "ls"), "key")
	s.output(t, 0, "break", "--yes", "key")
	require.Equal(t, exit.Lost, holder.code())
}

func TestDoctorRequiresFewerPermissionsForPolling(t *testing.T) {
	_, server, client := serve(t)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "u", "on", ">x", "~*", "+@all", "-time", "-@pubsub", "-config").Err())
	s := site("redis://u:x@" + server.Addr)
	says(t, findings(t, s, exit.Unhealthy)["rights"], levelProblem, "+time", "+publish")
	says(t, findings(t, s, 0, "--poll", "10ms")["handover"], levelOK)
}

func TestDoctorParsesMockedServerInfo(t *testing.T) {
	t.Parallel()
	const usual = "redis_version:7.2.0 maxmemory:0 "
	for name, c := range map[string]struct {
		info, crdt, check string
		level             string
		part              string
	}{
		"active replica":  {usual + "role:active-replica", "", "role", levelProblem, "one of several masters"},
		"CRDT":            {usual + "role:master crdt_config_version:1", "", "role", levelProblem, "Active-Active"},
		"CRDT on request": {usual + "role:master", "crdt_config_version:1", "role", levelProblem, "Active-Active"},
		"replica":         {usual + "role:slave", "", "role", levelProblem, "connect to the master"},
		"with replicas":   {usual + "role:master connected_slaves:2", "", "role", levelOK, "two leaders in a partition: see " + checklist},
		"no role":         {"", "", "role", levelWarning, "does not tell"},
		"Redis 5":         {"redis_version:5.0.14 role:master", "", "version", levelProblem, "upgrade to 6.0"},
		"Kvrocks":         {"redis_version:4.0.0 kvrocks_version:2.14.0 role:master", "", "version", levelOK, "Kvrocks 2.14.0"},
		"Redis 6.0":       {"redis_version:6.0.14 role:master", "", "version", levelOK, "6.0 or newer"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := behind(t)
			s := imitation{subscriptions: server.Options().Addr, answer: func(args []string) (any, error) {
				switch strings.Join(args, " ") {
				case "info":
					return strings.ReplaceAll(c.info, " ", "\r\n"), nil
				case "info crdt":
					return c.crdt, nil
				}
				return forward(server, args)
			}}.start(t)
			code := 0
			if c.level == levelProblem {
				code = exit.Unhealthy
			}
			says(t, findings(t, s, code)[c.check], c.level, c.part)
		})
	}
}

func TestDoctorAlwaysDetectsSubscribersPinnedToOneShard(t *testing.T) {
	t.Parallel()
	server := behind(t)
	subscribed, other := inScripts(server, "NONE", refused), inScripts(server, "PUBSUB", "{'channel', 0}")
	s := imitation{subscriptions: server.Options().Addr, answer: func(args []string) (any, error) {
		if args[0] == "eval" && protocol.SlotOf(args[3])%2 == 0 {
			return other.answer(args)
		}
		return subscribed.answer(args)
	}}.start(t)
	for range 3 {
		says(t, findings(t, s, exit.Unhealthy)["messages"], levelProblem, "does not count a subscriber")
	}
}

func TestProxyThatDisconnectsOnHELLOIsDiagnosed(t *testing.T) {
	t.Parallel()
	server := behind(t)
	s := imitation{fatal: "hello", answer: func(args []string) (any, error) { return forward(server, args) }}.start(t)
	says(t, findings(t, s, exit.Unreachable)["connection"], levelProblem, "HELLO", "twemproxy")
	lead := s.start(t, "lead", "key", "true")
	lead.output(exit.Unreachable)
	require.Contains(t, lead.errOut.String(), "twemproxy")
}

func TestDoctorDetectsQuorumNodesThatAddNoFaultTolerance(t *testing.T) {
	t.Parallel()
	a, b, c := redistest.Start(t), redistest.Start(t), redistest.Start(t)
	for _, server := range []*redistest.Server{a, b, c} {
		require.NoError(t, server.Client(nil).Do(t.Context(), "acl", "setuser", "blind", "on", ">x", "~*", "&*", "+@all", "-info").Err())
	}
	examine := func(user, third string) map[string]reported {
		return findings(t, nowhere(t), exit.Unhealthy, "--quorum", "-u", user+a.Addr, "-u", user+b.Addr, "-u", user+third)
	}
	alias := redistest.StartProxy(t, a.Addr).Addr
	says(t, examine("redis://", alias+"/1")["independence"], levelProblem, "same server as "+a.Addr)
	says(t, examine("redis://blind:x@", alias)["independence"], levelProblem, "same server as "+a.Addr)

	require.NoError(t, c.Client(nil).ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	all := examine("redis://blind:x@", c.Addr)
	says(t, all["writes"], levelProblem, "refuses every vote", "NOREPLICAS")
	require.Equal(t, c.Addr, all["writes"].Server)
	says(t, all["scripts"], levelOK) // no other cause is blamed
	says(t, all["handover"], levelOK)
}

func TestDoctorExaminesOnlyMastersThatServeASlot(t *testing.T) {
	t.Parallel()
	last := int(protocol.SlotOf(strconv.Itoa(tagsForAllSlots - 1)))
	of := func(addr string) []redis.ClusterNode { return []redis.ClusterNode{{Addr: addr}} }
	cluster := redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
		return []redis.ClusterSlot{
			{Start: 0, End: last - 1, Nodes: of("many.test:1")}, {Start: last, End: last, Nodes: of("one.test:1")},
			{Start: last + 1, End: protocol.Slots - 1, Nodes: of("many.test:1")}, {Start: protocol.Slots, End: protocol.Slots, Nodes: of("none.test:1")},
		}, nil
	}})
	defer cluster.Close()
	examined := make(chan string, 3)
	require.NoError(t, eachMaster(t.Context(), cluster, func(ctx context.Context, node *redis.Client, scratch string) error {
		master, err := cluster.MasterForKey(ctx, scratch)
		if master == node {
			examined <- node.Options().Addr
		}
		return err
	}))
	require.Len(t, examined, 2)
	require.ElementsMatch(t, []string{"many.test:1", "one.test:1"}, []string{<-examined, <-examined})
}

func TestDoctorNamesARenamedCommand(t *testing.T) {
	for _, command := range []string{"DEL", "EVALSHA", "PEXPIRE", "ZADD"} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := serve(t, "--rename-command", command, "hidden")
			all := findings(t, s, exit.Unhealthy)
			says(t, all["rights"], levelProblem, "does not know "+command+",", "rename-command")
			says(t, all["scripts"], levelOK)
		})
	}
}

func TestDoctorOnlyWarnsOfARenamedCommandIfLocksWork(t *testing.T) {
	for command, flags := range map[string][]string{
		"MGET": nil, "ZREMRANGEBYRANK": nil, "ZADD": {"--poll", "10ms"}, "INCRBY": {"--poll", "10ms"},
	} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := serve(t, "--rename-command", command, "hidden")
			says(t, findings(t, s, 0, flags...)["rights"], levelWarning, "does not know "+command+",")
		})
	}
}

func TestDoctorWarnsOfWhatPollingLosesWithARenamedCommand(t *testing.T) {
	for command, check := range map[string]string{"PUBLISH": "messages", "TIME": "scripts"} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := serve(t, "--rename-command", command, "hidden")
			all := findings(t, s, 0, "--poll", "10ms")
			says(t, all[check], levelWarning, "may not call "+command)
			says(t, all["handover"], levelOK)
		})
	}
}

func TestDoctorAcceptsAServerWithoutEventsAndSaysHowToTurnThemOn(t *testing.T) {
	s, _, client := serve(t)
	off := findings(t, s, 0)["keyspace events"]
	says(t, off, levelOK, "handed over at once", "once a second", "every 100 ms", "docs/redis.md#keyspace-events")
	require.NotContains(t, off.Text, "switches them on")
	says(t, findings(t, s, 0, "--poll", "10ms")["keyspace events"], levelOK, "only at its next try")

	advice := regexp.MustCompile(`CONFIG SET [^,]+`).FindString(off.Text)
	require.NotEmpty(t, advice, off.Text)
	tell(t, client, advice)
	on := findings(t, s, 0)["keyspace events"]
	says(t, on, levelOK, "notify-keyspace-events is")
	require.NotContains(t, on.Text, "Without events")

	tell(t, client, "acl setuser default -config")
	says(t, findings(t, s, 0)["keyspace events"], levelWarning, "unknown", "docs/redis.md#keyspace-events", "add Kgxe to notify-keyspace-events")
}

func TestDoctorPromisesAQuorumAHandoverWithoutEvents(t *testing.T) {
	t.Parallel()
	flags := []string{"--quorum"}
	for range 3 {
		flags = append(flags, "-u", redistest.Start(t).Addr)
	}
	says(t, findings(t, nowhere(t), 0, flags...)["keyspace events"], levelOK, "handed over at once")
}

func TestDoctorAcceptsCommandsThatOnlyScriptsKnow(t *testing.T) {
	t.Parallel()
	server := behind(t)
	s := imitation{subscriptions: server.Options().Addr, answer: func(args []string) (any, error) {
		if strings.EqualFold(args[0], "zpopmin") {
			return nil, unknown(args[0])
		}
		return forward(server, args)
	}}.start(t)
	says(t, findings(t, s, 0)["rights"], levelOK)
}

func TestDoctorNamesAnyRefusalOfEvalSha(t *testing.T) {
	t.Parallel()
	for cause, proxy := range map[string]imitation{"not in this plan": {evalSha: "ERR not in this plan"}, "EOF": {fatal: "evalsha"}} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			server := behind(t)
			proxy.subscriptions = server.Options().Addr
			proxy.answer = func(args []string) (any, error) { return forward(server, args) }
			options, err := redis.ParseURL(string(proxy.start(t)))
			require.NoError(t, err)
			client, x := redis.NewClient(options), new(examination)
			defer client.Close()
			trial{x, "proxy", client, client, scratchKey("")}.scripts(t.Context())
			f := x.findings[0]
			says(t, reported{Level: string(f.Level), Text: f.Text}, levelProblem, "EVALSHA", cause)
		})
	}
}

func TestDoctorFindsNothingWrongWithAGoodServer(t *testing.T) {
	s, _, client := serve(t, "--appendonly", "yes", "--appendfsync", "always", "--notify-keyspace-events", "KA")
	all := findings(t, s, 0)
	require.Len(t, all, 13)
	for _, f := range all {
		require.Equal(t, levelOK, f.Level, "%+v", f)
	}
	for _, key := range client.Keys(t.Context(), "*").Val() {
		require.Regexp(t, `^redislock:(fence$|manager:)`, key, "it leaves nothing else")
	}
	require.Contains(t, s.output(t, 0, "doctor"), "ok")
}

func TestDoctorReportsProblems(t *testing.T) {
	s, server, client := serve(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
	all := findings(t, s, exit.Unhealthy)
	require.Equal(t, levelProblem, all["eviction"].Level)
	require.Equal(t, levelWarning, all["persistence"].Level)
	require.Contains(t, all["keyspace events"].Text, "notify-keyspace-events Kgxe")
	require.Empty(t, client.ConfigGet(t.Context(), "notify-keyspace-events").Val()["notify-keyspace-events"], "it changes nothing")

	acl := func(rules ...any) {
		require.NoError(t, client.Do(t.Context(), append([]any{"ACL", "SETUSER", "valkey", "reset", "on", ">secret"}, rules...)...).Err())
	}
	s = site("redis://valkey:secret@" + server.Addr) // since Redis 7.2, a refusal has this name, and so the word "key"
	acl("~*", "&*", "+@all", "-zadd", "-evalsha", "-hset", "-info")
	all = findings(t, s, exit.Unhealthy)
	require.Equal(t, "the user lacks +zadd +evalsha", all["rights"].Text)
	require.Equal(t, levelProblem, all["handover"].Level)
	require.Contains(t, all["information"].Text, "NOPERM")
	acl("~app:*", "&*", "+@all")
	require.Equal(t, "the user lacks ~redislock:* ~x", findings(t, s, exit.Unhealthy, "--key", "x")["rights"].Text)
	acl("~app:*", "~redislock:*", "&redislock:*", "+@all")
	require.Equal(t, levelOK, findings(t, s, exit.Unhealthy, "--key", "app:x")["handover"].Level)
}
