//go:build unix

package main

import (
	"context"
	"hash/crc32"
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

// says requires a finding of that level whose text has all the parts.
func says(t *testing.T, f finding, l level, parts ...string) {
	t.Helper()
	require.Equal(t, l, f.Level, "%+v", f)
	for _, part := range parts {
		require.Contains(t, f.Text, part)
	}
}

func TestDoctorNamesAllThatPersistenceNeeds(t *testing.T) {
	s, _, client := serve(t, "--appendfsync", "always") // which does nothing alone
	const remedy = "set appendonly yes and appendfsync always"
	says(t, findings(t, s, 0)["persistence"], warning, remedy, "--restart-guard", "FLUSHALL")
	require.NoError(t, client.ConfigSet(t.Context(), "appendonly", "yes").Err())
	says(t, findings(t, s, 0)["persistence"], good, "forgets no lock", "FLUSHALL")
	require.NoError(t, client.ConfigSet(t.Context(), "appendfsync", "no").Err())
	says(t, findings(t, s, 0)["persistence"], good, "may forget", remedy, "--restart-guard", "FLUSHALL")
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
	all := findings(t, s, codeUnhealthy)
	says(t, all["shards"], bad, "independent servers", "tokens can fall", "connect to one master")
	says(t, all["atomicity"], good)
	says(t, findings(t, s, 0, "--poll", "10ms")["shards"], warning, "independent servers", "second holder")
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
	all := findings(t, s, codeUnhealthy)
	says(t, all["atomicity"], bad, "not atomic", "--lua-transaction-mode")
	says(t, all["shards"], good)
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
	says(t, findings(t, s, codeUnhealthy)["handover"], bad, "two callers held the lock", "connect to one master")
}

func TestDoctorProbesCommandsInsideScripts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command, instead, check string
		level                   level
		parts                   []string
	}{
		"no TIME":         {"TIME", refused, "scripts", bad, []string{"may not call TIME", "WithPolling"}},
		"no PUBLISH":      {"PUBLISH", refused, "messages", bad, []string{"may not call PUBLISH", "WithPolling"}},
		"lost messages":   {"PUBLISH", "1", "messages", bad, []string{"did not reach", "WithPolling"}},
		"no PUBSUB":       {"PUBSUB", refused, "messages", warning, []string{"may not call PUBSUB NUMSUB"}},
		"unseen waiters":  {"PUBSUB", "{'channel', 0}", "messages", bad, []string{"taken for dead", "WithPolling"}},
		"nothing is lost": {"NONE", refused, "messages", good, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code := 0
			if c.level == bad {
				code = codeUnhealthy
			}
			all := findings(t, inScripts(behind(t), c.command, c.instead).start(t), code)
			says(t, all[c.check], c.level, c.parts...)
			says(t, all["rights"], good) // outside scripts, all of them work
		})
	}
}

func TestDoctorRecommendsPollingWithoutSubscribe(t *testing.T) {
	t.Parallel()
	server := behind(t)
	s := imitation{answer: func(args []string) (any, error) { return forward(server, args) }}.start(t)
	says(t, findings(t, s, codeUnhealthy)["messages"], bad, "subscribing fails", "WithPolling", "--poll")
	says(t, findings(t, s, 0, "--poll", "10ms")["handover"], good)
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
	says(t, all["shards"], good, "several shards")
	says(t, all["messages"], good)
	says(t, all["handover"], good)
	require.Empty(t, node.Keys(t.Context(), "redislock:doctor*").Val())

	holder := s.start(t, "run", "key", "-c", "echo held; exec sleep 600")
	require.Equal(t, "held", holder.line())
	require.Contains(t, s.output(t, 0, "ls"), "key")
	s.output(t, 0, "break", "--yes", "key")
	require.Equal(t, codeLost, holder.code())
}

func TestDoctorRequiresFewerPermissionsForPolling(t *testing.T) {
	_, server, client := serve(t)
	require.NoError(t, client.Do(t.Context(), "acl", "setuser", "u", "on", ">x", "~*", "+@all", "-time", "-@pubsub", "-config").Err())
	s := site("redis://u:x@" + server.Addr)
	says(t, findings(t, s, codeUnhealthy)["rights"], bad, "+time", "+publish")
	says(t, findings(t, s, 0, "--poll", "10ms")["handover"], good)
}

func TestDoctorParsesMockedServerInfo(t *testing.T) {
	t.Parallel()
	const usual = "redis_version:7.2.0 maxmemory:0 "
	for name, c := range map[string]struct {
		info, crdt, check string
		level             level
		part              string
	}{
		"active replica":  {usual + "role:active-replica", "", "role", bad, "one of several masters"},
		"CRDT":            {usual + "role:master crdt_config_version:1", "", "role", bad, "Active-Active"},
		"CRDT on request": {usual + "role:master", "crdt_config_version:1", "role", bad, "Active-Active"},
		"replica":         {usual + "role:slave", "", "role", bad, "connect to the master"},
		"with replicas":   {usual + "role:master connected_slaves:2", "", "role", good, "two leaders in a partition: see " + checklist},
		"no role":         {"", "", "role", warning, "does not tell"},
		"Redis 5":         {"redis_version:5.0.14 role:master", "", "version", bad, "upgrade to 6.0"},
		"Kvrocks":         {"redis_version:4.0.0 kvrocks_version:2.14.0 role:master", "", "version", good, "Kvrocks 2.14.0"},
		"Redis 6.0":       {"redis_version:6.0.14 role:master", "", "version", good, "6.0 or newer"},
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
			if c.level == bad {
				code = codeUnhealthy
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
		says(t, findings(t, s, codeUnhealthy)["messages"], bad, "does not count a subscriber")
	}
}

func TestProxyThatDisconnectsOnHELLOIsDiagnosed(t *testing.T) {
	t.Parallel()
	server := behind(t)
	s := imitation{fatal: "hello", answer: func(args []string) (any, error) { return forward(server, args) }}.start(t)
	says(t, findings(t, s, codeUnreachable)["connection"], bad, "HELLO", "twemproxy")
	lead := s.start(t, "lead", "key", "true")
	lead.output(codeUnreachable)
	require.Contains(t, lead.errOut.String(), "twemproxy")
}

func TestDoctorDetectsQuorumNodesThatAddNoFaultTolerance(t *testing.T) {
	t.Parallel()
	a, b, c := redistest.Start(t), redistest.Start(t), redistest.Start(t)
	for _, server := range []*redistest.Server{a, b, c} {
		require.NoError(t, server.Client(nil).Do(t.Context(), "acl", "setuser", "blind", "on", ">x", "~*", "&*", "+@all", "-info").Err())
	}
	examine := func(user, third string) map[string]finding {
		return findings(t, nowhere(t), codeUnhealthy, "--quorum", "-u", user+a.Addr, "-u", user+b.Addr, "-u", user+third)
	}
	alias := redistest.StartProxy(t, a.Addr).Addr
	says(t, examine("redis://", alias+"/1")["independence"], bad, "same server as "+a.Addr)
	says(t, examine("redis://blind:x@", alias)["independence"], bad, "same server as "+a.Addr)

	require.NoError(t, c.Client(nil).ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	all := examine("redis://blind:x@", c.Addr)
	says(t, all["writes"], bad, "refuses every vote", "NOREPLICAS")
	require.Equal(t, c.Addr, all["writes"].Server)
	says(t, all["scripts"], good) // no other cause is blamed
	says(t, all["handover"], good)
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

func TestTheCommandMatchesEitherKindOfSentinelClient(t *testing.T) {
	t.Parallel()
	sentinels := redistest.StartPatientSentinels(t, 1, 1).Sentinels
	for flags, cluster := range map[string]bool{"": false, " --failover-cluster": true, "?route_randomly=true": true} {
		a := newApp(lookup(nil), io.Discard, io.Discard)
		require.NoError(t, a.rootCommand().ParseFlags(strings.Fields("--sentinel "+sentinels.Name+" -u "+sentinels.Addrs()[0]+flags)))
		clients, err := a.server.clients()
		require.NoError(t, err)
		_, is := clients[0].(*redis.ClusterClient)
		require.Equal(t, cluster, is, flags)
		require.Equal(t, []any{time.Second, -1}, []any{a.server.failover.ReadTimeout, a.server.failover.MaxRetries}, "to get past a silent sentinel")
		require.NoError(t, clients[0].Set(t.Context(), "key", flags, 0).Err())
		discard(clients...)
	}
	code, text := here(nil, "--failover-cluster", "-u", string(nowhere(t)), "ls")
	require.Equal(t, codeUsage, code, text)
}

func TestDoctorNamesARenamedCommand(t *testing.T) {
	for _, command := range []string{"DEL", "EVALSHA", "PEXPIRE", "ZADD"} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := serve(t, "--rename-command", command, "hidden")
			all := findings(t, s, codeUnhealthy)
			says(t, all["rights"], bad, "does not know "+command+",", "rename-command")
			says(t, all["scripts"], good)
		})
	}
}

func TestDoctorOnlyWarnsOfARenamedCommandIfLocksWork(t *testing.T) {
	for command, flags := range map[string][]string{
		"MGET": nil, "ZREMRANGEBYRANK": nil, "ZADD": {"--poll", "10ms"}, "INCRBY": {"--poll", "10ms"},
	} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := serve(t, "--rename-command", command, "hidden")
			says(t, findings(t, s, 0, flags...)["rights"], warning, "does not know "+command+",")
		})
	}
}

func TestDoctorWarnsOfWhatPollingLosesWithARenamedCommand(t *testing.T) {
	for command, check := range map[string]string{"PUBLISH": "messages", "TIME": "scripts"} {
		t.Run(command, func(t *testing.T) {
			s, _, _ := serve(t, "--rename-command", command, "hidden")
			all := findings(t, s, 0, "--poll", "10ms")
			says(t, all[check], warning, "may not call "+command)
			says(t, all["handover"], good)
		})
	}
}

func TestDoctorAcceptsAServerWithoutEventsAndSaysHowToTurnThemOn(t *testing.T) {
	s, _, client := serve(t)
	off := findings(t, s, 0)["keyspace events"]
	says(t, off, good, "handed over at once", "once a second", "every 100 ms", "docs/redis.md#keyspace-events")
	require.NotContains(t, off.Text, "switches them on")
	says(t, findings(t, s, 0, "--poll", "10ms")["keyspace events"], good, "only at its next try")

	advice := regexp.MustCompile(`CONFIG SET [^,]+`).FindString(off.Text)
	require.NotEmpty(t, advice, off.Text)
	tell(t, client, advice)
	on := findings(t, s, 0)["keyspace events"]
	says(t, on, good, "notify-keyspace-events is")
	require.NotContains(t, on.Text, "Without events")

	tell(t, client, "acl setuser default -config")
	says(t, findings(t, s, 0)["keyspace events"], warning, "unknown", "docs/redis.md#keyspace-events", "add Kgxe to notify-keyspace-events")
}

func TestDoctorPromisesAQuorumAHandoverWithoutEvents(t *testing.T) {
	t.Parallel()
	flags := []string{"--quorum"}
	for range 3 {
		flags = append(flags, "-u", redistest.Start(t).Addr)
	}
	says(t, findings(t, nowhere(t), 0, flags...)["keyspace events"], good, "handed over at once")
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
	says(t, findings(t, s, 0)["rights"], good)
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
			says(t, x.findings[0], bad, "EVALSHA", cause)
		})
	}
}
