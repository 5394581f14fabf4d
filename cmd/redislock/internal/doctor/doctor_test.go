//go:build unix

package doctor

import (
	"context"
	"hash/crc32"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestDoctorNamesAllThatPersistenceNeeds(t *testing.T) {
	s, _, client := clitest.Serve(t, "--appendfsync", "always") // which does nothing alone
	const remedy = "set appendonly yes and appendfsync always"
	clitest.Says(t, clitest.Findings(t, s, 0)["persistence"], clitest.Warning, remedy, "--restart-guard", "FLUSHALL")
	require.NoError(t, client.ConfigSet(t.Context(), "appendonly", "yes").Err())
	clitest.Says(t, clitest.Findings(t, s, 0)["persistence"], clitest.OK, "forgets no lock", "FLUSHALL")
	require.NoError(t, client.ConfigSet(t.Context(), "appendfsync", "no").Err())
	clitest.Says(t, clitest.Findings(t, s, 0)["persistence"], clitest.OK, "may forget", remedy, "--restart-guard", "FLUSHALL")
}

func TestDoctorDetectsAProxyOverIndependentServers(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	t.Parallel()
	servers := []*redis.Client{clitest.Behind(t), clitest.Behind(t)}
	s := clitest.Imitation{Subscriptions: servers[0].Options().Addr, Answer: func(args []string) (any, error) {
		key := args[min(1, len(args)-1)]
		if args[0] == "eval" {
			key = args[3]
		}
		return clitest.Forward(servers[crc32.ChecksumIEEE([]byte(key))%2], args)
	}}.Start(t)
	all := clitest.Findings(t, s, exit.Unhealthy)
	clitest.Says(t, all["shards"], clitest.Problem, "independent servers", "tokens can fall", "connect to one master")
	clitest.Says(t, all["atomicity"], clitest.OK)
	clitest.Says(t, clitest.Findings(t, s, 0, "--poll", "10ms")["shards"], clitest.Warning, "independent servers", "second holder")
}

func TestDoctorDetectsNonAtomicScripts(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	t.Parallel()
	server := clitest.Behind(t)
	s := clitest.Imitation{Subscriptions: server.Options().Addr, Answer: func(args []string) (any, error) {
		if args[0] == "eval" {
			return clitest.Interpret(server, args)
		}
		return clitest.Forward(server, args)
	}}.Start(t)
	all := clitest.Findings(t, s, exit.Unhealthy)
	clitest.Says(t, all["atomicity"], clitest.Problem, "not atomic", "--lua-transaction-mode")
	clitest.Says(t, all["shards"], clitest.OK)
}

func TestDoctorDetectsTwoHoldersBehindALoadBalancer(t *testing.T) {
	t.Parallel()
	servers := []*redis.Client{clitest.Behind(t), clitest.Behind(t)}
	var granted atomic.Bool // the first request for the lock goes to the other server
	s := clitest.Imitation{Subscriptions: servers[0].Options().Addr, Answer: func(args []string) (any, error) {
		if args[0] == "eval" && args[3] == DefaultKey && !granted.Swap(true) {
			return clitest.Forward(servers[1], args)
		}
		return clitest.Forward(servers[0], args)
	}}.Start(t)
	clitest.Says(t, clitest.Findings(t, s, exit.Unhealthy)["handover"], clitest.Problem, "two callers held the lock", "connect to one master")
}

func TestDoctorProbesCommandsInsideScripts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command, instead, check string
		level                   string
		parts                   []string
	}{
		"no TIME":         {"TIME", clitest.Refused, "scripts", clitest.Problem, []string{"may not call TIME", "WithPolling"}},
		"no PUBLISH":      {"PUBLISH", clitest.Refused, "messages", clitest.Problem, []string{"may not call PUBLISH", "WithPolling"}},
		"lost messages":   {"PUBLISH", "1", "messages", clitest.Problem, []string{"did not reach", "WithPolling"}},
		"no PUBSUB":       {"PUBSUB", clitest.Refused, "messages", clitest.Warning, []string{"may not call PUBSUB NUMSUB"}},
		"unseen waiters":  {"PUBSUB", "{'channel', 0}", "messages", clitest.Problem, []string{"taken for dead", "WithPolling"}},
		"nothing is lost": {"NONE", clitest.Refused, "messages", clitest.OK, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code := 0
			if c.level == clitest.Problem {
				code = exit.Unhealthy
			}
			all := clitest.Findings(t, clitest.InScripts(clitest.Behind(t), c.command, c.instead).Start(t), code)
			clitest.Says(t, all[c.check], c.level, c.parts...)
			clitest.Says(t, all["rights"], clitest.OK) // outside scripts, all of them work
		})
	}
}

func TestDoctorRecommendsPollingWithoutSubscribe(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short")
	}
	t.Parallel()
	server := clitest.Behind(t)
	s := clitest.Imitation{Answer: func(args []string) (any, error) { return clitest.Forward(server, args) }}.Start(t)
	clitest.Says(t, clitest.Findings(t, s, exit.Unhealthy)["messages"], clitest.Problem, "subscribing fails", "WithPolling", "--poll")
	clitest.Says(t, clitest.Findings(t, s, 0, "--poll", "10ms")["handover"], clitest.OK)
}

func TestDoctorAcceptsAShardedEndpoint(t *testing.T) {
	t.Parallel()
	node := redis.NewClient(&redis.Options{Addr: redistest.StartCluster(t, 1, 0).Addrs()[0], Protocol: 2, ReadTimeout: clitest.Within})
	t.Cleanup(func() { node.Close() })
	s := clitest.Imitation{Subscriptions: node.Options().Addr, Answer: func(args []string) (any, error) {
		if args[0] == "cluster" {
			return nil, clitest.Unknown(args[0])
		}
		return clitest.Forward(node, args)
	}}.Start(t)
	all := clitest.Findings(t, s, 0)
	clitest.Says(t, all["shards"], clitest.OK, "several shards")
	clitest.Says(t, all["messages"], clitest.OK)
	clitest.Says(t, all["handover"], clitest.OK)
	require.Empty(t, node.Keys(t.Context(), "redislock:doctor*").Val())

	holder := s.Start(t, "run", "key", "-c", "echo held; exec sleep 600")
	require.Equal(t, "held", holder.Line())
	require.Contains(t, s.Output(t, 0, "ls"), "key")
	s.Output(t, 0, "break", "--yes", "key")
	require.Equal(t, exit.Lost, holder.Code())
}

func TestDoctorRequiresFewerPermissionsForPolling(t *testing.T) {
	_, server, client := clitest.Serve(t)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "u", "on", ">x", "~*", "+@all", "-time", "-@pubsub", "-config").Err())
	s := clitest.Site("redis://u:x@" + server.Addr)
	clitest.Says(t, clitest.Findings(t, s, exit.Unhealthy)["rights"], clitest.Problem, "+time", "+publish")
	clitest.Says(t, clitest.Findings(t, s, 0, "--poll", "10ms")["handover"], clitest.OK)
}

func TestDoctorParsesMockedServerInfo(t *testing.T) {
	t.Parallel()
	const usual = "redis_version:7.2.0 maxmemory:0 "
	for name, c := range map[string]struct {
		info, crdt, check string
		level             string
		part              string
	}{
		"active replica":  {usual + "role:active-replica", "", "role", clitest.Problem, "one of several masters"},
		"CRDT":            {usual + "role:master crdt_config_version:1", "", "role", clitest.Problem, "Active-Active"},
		"CRDT on request": {usual + "role:master", "crdt_config_version:1", "role", clitest.Problem, "Active-Active"},
		"replica":         {usual + "role:slave", "", "role", clitest.Problem, "connect to the master"},
		"with replicas":   {usual + "role:master connected_slaves:2", "", "role", clitest.OK, "two leaders in a partition: see " + Checklist},
		"no role":         {"", "", "role", clitest.Warning, "does not tell"},
		"Redis 5":         {"redis_version:5.0.14 role:master", "", "version", clitest.Problem, "upgrade to 6.0"},
		"Kvrocks":         {"redis_version:4.0.0 kvrocks_version:2.14.0 role:master", "", "version", clitest.OK, "Kvrocks 2.14.0"},
		"Redis 6.0":       {"redis_version:6.0.14 role:master", "", "version", clitest.OK, "6.0 or newer"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := clitest.Behind(t)
			s := clitest.Imitation{Subscriptions: server.Options().Addr, Answer: func(args []string) (any, error) {
				switch strings.Join(args, " ") {
				case "info":
					return strings.ReplaceAll(c.info, " ", "\r\n"), nil
				case "info crdt":
					return c.crdt, nil
				}
				return clitest.Forward(server, args)
			}}.Start(t)
			code := 0
			if c.level == clitest.Problem {
				code = exit.Unhealthy
			}
			clitest.Says(t, clitest.Findings(t, s, code)[c.check], c.level, c.part)
		})
	}
}

func TestDoctorAlwaysDetectsSubscribersPinnedToOneShard(t *testing.T) {
	t.Parallel()
	server := clitest.Behind(t)
	subscribed, other := clitest.InScripts(server, "NONE", clitest.Refused), clitest.InScripts(server, "PUBSUB", "{'channel', 0}")
	s := clitest.Imitation{Subscriptions: server.Options().Addr, Answer: func(args []string) (any, error) {
		if args[0] == "eval" && protocol.SlotOf(args[3])%2 == 0 {
			return other.Answer(args)
		}
		return subscribed.Answer(args)
	}}.Start(t)
	for range 3 {
		clitest.Says(t, clitest.Findings(t, s, exit.Unhealthy)["messages"], clitest.Problem, "does not count a subscriber")
	}
}

func TestProxyThatDisconnectsOnHELLOIsDiagnosed(t *testing.T) {
	t.Parallel()
	server := clitest.Behind(t)
	s := clitest.Imitation{Fatal: "hello", Answer: func(args []string) (any, error) { return clitest.Forward(server, args) }}.Start(t)
	clitest.Says(t, clitest.Findings(t, s, exit.Unreachable)["connection"], clitest.Problem, "HELLO", "twemproxy")
	lead := s.Start(t, "lead", "key", "true")
	lead.Output(exit.Unreachable)
	require.Contains(t, lead.ErrOut.String(), "twemproxy")
}

func TestDoctorDetectsQuorumNodesThatAddNoFaultTolerance(t *testing.T) {
	t.Parallel()
	a, b, c := redistest.Start(t), redistest.Start(t), redistest.Start(t)
	for _, server := range []*redistest.Server{a, b, c} {
		require.NoError(t, server.Client(nil).Do(t.Context(), "acl", "setuser", "blind", "on", ">x", "~*", "&*", "+@all", "-info").Err())
	}
	examine := func(user, third string) map[string]clitest.Finding {
		return clitest.Findings(t, clitest.Nowhere(t), exit.Unhealthy, "--quorum", "-u", user+a.Addr, "-u", user+b.Addr, "-u", user+third)
	}
	alias := redistest.StartProxy(t, a.Addr).Addr
	clitest.Says(t, examine("redis://", alias+"/1")["independence"], clitest.Problem, "same server as "+a.Addr)
	clitest.Says(t, examine("redis://blind:x@", alias)["independence"], clitest.Problem, "same server as "+a.Addr)

	require.NoError(t, c.Client(nil).ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	all := examine("redis://blind:x@", c.Addr)
	clitest.Says(t, all["writes"], clitest.Problem, "refuses every vote", "NOREPLICAS")
	require.Equal(t, c.Addr, all["writes"].Server)
	clitest.Says(t, all["scripts"], clitest.OK) // no other cause is blamed
	clitest.Says(t, all["handover"], clitest.OK)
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
			s, _, _ := clitest.Serve(t, "--rename-command", command, "hidden")
			all := clitest.Findings(t, s, exit.Unhealthy)
			clitest.Says(t, all["rights"], clitest.Problem, "does not know "+command+",", "rename-command")
			clitest.Says(t, all["scripts"], clitest.OK)
		})
	}
}

func TestDoctorOnlyWarnsOfARenamedCommandIfLocksWork(t *testing.T) {
	for command, flags := range map[string][]string{
		"MGET": nil, "ZREMRANGEBYRANK": nil, "ZADD": {"--poll", "10ms"}, "INCRBY": {"--poll", "10ms"},
	} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := clitest.Serve(t, "--rename-command", command, "hidden")
			clitest.Says(t, clitest.Findings(t, s, 0, flags...)["rights"], clitest.Warning, "does not know "+command+",")
		})
	}
}

func TestDoctorWarnsOfWhatPollingLosesWithARenamedCommand(t *testing.T) {
	for command, check := range map[string]string{"PUBLISH": "messages", "TIME": "scripts"} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := clitest.Serve(t, "--rename-command", command, "hidden")
			all := clitest.Findings(t, s, 0, "--poll", "10ms")
			clitest.Says(t, all[check], clitest.Warning, "may not call "+command)
			clitest.Says(t, all["handover"], clitest.OK)
		})
	}
}

func TestDoctorAcceptsAServerWithoutEventsAndSaysHowToTurnThemOn(t *testing.T) {
	s, _, client := clitest.Serve(t)
	off := clitest.Findings(t, s, 0)["keyspace events"]
	clitest.Says(t, off, clitest.OK, "handed over at once", "once a second", "every 100 ms", "docs/redis.md#keyspace-events")
	require.NotContains(t, off.Text, "switches them on")
	clitest.Says(t, clitest.Findings(t, s, 0, "--poll", "10ms")["keyspace events"], clitest.OK, "only at its next try")

	advice := regexp.MustCompile(`CONFIG SET [^,]+`).FindString(off.Text)
	require.NotEmpty(t, advice, off.Text)
	tell(t, client, advice)
	on := clitest.Findings(t, s, 0)["keyspace events"]
	clitest.Says(t, on, clitest.OK, "notify-keyspace-events is")
	require.NotContains(t, on.Text, "Without events")

	tell(t, client, "acl setuser default -config")
	clitest.Says(t, clitest.Findings(t, s, 0)["keyspace events"], clitest.Warning, "unknown", "docs/redis.md#keyspace-events", "add Kgxe to notify-keyspace-events")
}

func TestDoctorPromisesAQuorumAHandoverWithoutEvents(t *testing.T) {
	t.Parallel()
	flags := []string{"--quorum"}
	for range 3 {
		flags = append(flags, "-u", redistest.Start(t).Addr)
	}
	clitest.Says(t, clitest.Findings(t, clitest.Nowhere(t), 0, flags...)["keyspace events"], clitest.OK, "handed over at once")
}

func TestDoctorAcceptsCommandsThatOnlyScriptsKnow(t *testing.T) {
	t.Parallel()
	server := clitest.Behind(t)
	s := clitest.Imitation{Subscriptions: server.Options().Addr, Answer: func(args []string) (any, error) {
		if strings.EqualFold(args[0], "zpopmin") {
			return nil, clitest.Unknown(args[0])
		}
		return clitest.Forward(server, args)
	}}.Start(t)
	clitest.Says(t, clitest.Findings(t, s, 0)["rights"], clitest.OK)
}

func TestDoctorNamesAnyRefusalOfEvalSha(t *testing.T) {
	t.Parallel()
	for cause, proxy := range map[string]clitest.Imitation{"not in this plan": {EvalSha: "ERR not in this plan"}, "EOF": {Fatal: "evalsha"}} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			server := clitest.Behind(t)
			proxy.Subscriptions = server.Options().Addr
			proxy.Answer = func(args []string) (any, error) { return clitest.Forward(server, args) }
			options, err := redis.ParseURL(string(proxy.Start(t)))
			require.NoError(t, err)
			client, x := redis.NewClient(options), new(Examination)
			defer client.Close()
			trial{x, "proxy", client, client, scratchKey("")}.scripts(t.Context())
			f := x.findings[0]
			clitest.Says(t, clitest.Finding{Level: string(f.Level), Text: f.Text}, clitest.Problem, "EVALSHA", cause)
		})
	}
}

func TestDoctorFindsNothingWrongWithAGoodServer(t *testing.T) {
	s, _, client := clitest.Serve(t, "--appendonly", "yes", "--appendfsync", "always", "--notify-keyspace-events", "KA")
	all := clitest.Findings(t, s, 0)
	require.Len(t, all, 13)
	for _, f := range all {
		require.Equal(t, clitest.OK, f.Level, "%+v", f)
	}
	for _, key := range client.Keys(t.Context(), "*").Val() {
		require.Regexp(t, `^redislock:(fence$|manager:)`, key, "it leaves nothing else")
	}
	require.Contains(t, s.Output(t, 0, "doctor"), "ok")
}

func TestDoctorReportsProblems(t *testing.T) {
	s, server, client := clitest.Serve(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
	all := clitest.Findings(t, s, exit.Unhealthy)
	require.Equal(t, clitest.Problem, all["eviction"].Level)
	require.Equal(t, clitest.Warning, all["persistence"].Level)
	require.Contains(t, all["keyspace events"].Text, "notify-keyspace-events Kgxe")
	require.Empty(t, client.ConfigGet(t.Context(), "notify-keyspace-events").Val()["notify-keyspace-events"], "it changes nothing")

	acl := func(rules ...any) {
		require.NoError(t, client.Do(t.Context(), append([]any{"ACL", "SETUSER", "valkey", "reset", "on", ">secret"}, rules...)...).Err())
	}
	s = clitest.Site("redis://valkey:secret@" + server.Addr) // since Redis 7.2, a refusal has this name, and so the word "key"
	acl("~*", "&*", "+@all", "-zadd", "-evalsha", "-hset", "-info")
	all = clitest.Findings(t, s, exit.Unhealthy)
	require.Equal(t, "the user lacks +zadd +evalsha", all["rights"].Text)
	require.Equal(t, clitest.Problem, all["handover"].Level)
	require.Contains(t, all["information"].Text, "NOPERM")
	acl("~app:*", "&*", "+@all")
	require.Equal(t, "the user lacks ~redislock:* ~x", clitest.Findings(t, s, exit.Unhealthy, "--key", "x")["rights"].Text)
	acl("~app:*", "~redislock:*", "&redislock:*", "+@all")
	require.Equal(t, clitest.OK, clitest.Findings(t, s, exit.Unhealthy, "--key", "app:x")["handover"].Level)
}
