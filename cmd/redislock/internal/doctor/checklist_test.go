//go:build unix

package doctor

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

// A production follows the checklist, with a failover's timeout that no busy machine reaches.
type production struct {
	flags           string
	master, replica *redis.Client
	replicaProcess  *redisserver.Server

	// timer is a server that no URL names, and that cannot begin a failover alone.
	timer      *redis.Client
	setTimeout string
}

func tell(t *testing.T, server *redis.Client, command string) {
	t.Helper()
	var args []any
	for word := range strings.FieldsSeq(command) {
		args = append(args, word)
	}
	require.NoError(t, server.Do(t.Context(), args...).Err(), command)
}

const (
	rightSettings = "config set maxmemory-policy noeviction min-replicas-to-write 1 min-replicas-max-lag 10 repl-diskless-sync-delay 0 " +
		"cluster-allow-replica-migration no"
	rightUser = "acl setuser u on >secret ~* &* +@all"
)

func sentinelProduction(t *testing.T, replicas int) production {
	s := redistest.StartPatientSentinels(t, replicas, 2).Sentinels
	p := production{
		flags:  "--sentinel " + s.Name + " -u redis://" + s.Addrs()[0] + "?username=u&password=secret&read_timeout=10s",
		master: clitest.ClientOf(t, s.Master), replica: clitest.ClientOf(t, s.Replicas[0]), replicaProcess: s.Replicas[0],
		timer: clitest.ClientOf(t, s.Sentinels[1]), setTimeout: "sentinel set " + s.Name + " down-after-milliseconds ",
	}
	for _, sentinel := range s.Sentinels {
		tell(t, clitest.ClientOf(t, sentinel), p.setTimeout+"30000")
	}
	for _, sentinel := range s.Sentinels {
		awaitInfo(t, clitest.ClientOf(t, sentinel))
	}
	for _, server := range append([]*redisserver.Server{s.Master}, s.Replicas...) {
		tell(t, clitest.ClientOf(t, server), rightSettings)
		tell(t, clitest.ClientOf(t, server), rightUser)
	}
	return p
}

// awaitInfo waits until the master and all replicas have answered a sentinel's INFO.
func awaitInfo(t *testing.T, sentinel *redis.Client) {
	t.Helper()
	clitest.Eventually(t, func() bool {
		all, err := sentinel.Do(t.Context(), "sentinel", "replicas", redisserver.MasterName).Slice()
		all = append(all, sentinel.Do(t.Context(), "sentinel", "master", redisserver.MasterName).Val())
		return err == nil && !slices.ContainsFunc(all, func(reply any) bool { return connect.Field(reply, "runid") == "" })
	}, "the sentinel has heard from all servers")
}

func clusterProduction(t *testing.T, replicas int) production {
	redistest.NeedServer(t)
	c, err := redisserver.StartCluster(redisserver.Options{Dir: t.TempDir(), Args: []string{"--cluster-node-timeout", "30000"}}, 2, replicas)
	require.NoError(t, err)
	t.Cleanup(c.Kill)
	last := c.Servers[len(c.Servers)-1]
	p := production{
		flags:  "--cluster -u redis://u:secret@" + c.Servers[0].Addr + "?read_timeout=10s",
		master: clitest.ClientOf(t, c.Servers[1]), replica: clitest.ClientOf(t, last), replicaProcess: last,
		timer: clitest.ClientOf(t, last), setTimeout: "config set cluster-node-timeout ",
	}
	for _, server := range c.Servers {
		tell(t, clitest.ClientOf(t, server), rightSettings)
		tell(t, clitest.ClientOf(t, server), rightUser)
	}
	return p
}

// complaints runs doctor, and returns its warnings and problems about the checklist, each as "level server text".
func (p production) complaints(t *testing.T, code int, flags string) (all []string) {
	t.Helper()
	out := clitest.Nowhere(t).Output(t, code, strings.Fields("--json doctor "+p.flags+" "+flags)...)
	require.NotContains(t, out, "secret")
	for line := range strings.Lines(out) {
		var f clitest.Finding
		require.NoError(t, json.Unmarshal([]byte(line), &f))
		if f.Level != clitest.OK && slices.Contains([]string{"checklist", "replicas", "failover", "eviction", "restart guard"}, f.Check) {
			all = append(all, fmt.Sprintf("%s %s %s", f.Level, f.Server, f.Text))
		}
	}
	return all
}

func names(t *testing.T, complaints []string, l string, server *redis.Client, pattern string) {
	t.Helper()
	require.Regexp(t, fmt.Sprintf("(?m)^%s %s .*%s", l, server.Options().Addr, pattern), strings.Join(complaints, "\n"))
}

func TestDoctorReadsEveryMember(t *testing.T) {
	t.Parallel()
	const guard = "--restart-guard 2m" // long enough for the timeout
	for topology, start := range map[string]func(*testing.T, int) production{"Sentinel": sentinelProduction, "cluster": clusterProduction} {
		t.Run(topology, func(t *testing.T) {
			t.Parallel()
			p := start(t, 2)
			require.Empty(t, p.complaints(t, 0, guard+" --replicas 1"))

			type deviation struct {
				on           *redis.Client
				change, want string
			}
			deviations := []deviation{
				{p.replica, "acl setuser u -evalsha -subscribe -ssubscribe", `lacks \+evalsha \+s?subscribe,`},
				{p.replica, "acl setuser u off", "not checked .* refuses the user or the password: give all servers the same users$"},
			}
			for _, server := range []*redis.Client{p.master, p.replica} {
				deviations = append(deviations, []deviation{
					{server, "config set min-replicas-to-write 0", "min-replicas-to-write is 0, .* successor: set it to 1"},
					{server, "config set min-replicas-to-write 2", "min-replicas-to-write is 2, .* failover: set it to 1"},
					{server, "config set min-replicas-max-lag 28", "min-replicas-max-lag is 28, .* after 30s.* set it to 2"},
					{server, "config set min-replicas-max-lag 0", "min-replicas-max-lag is 0, .* set it to 2"},
					{server, "config set maxmemory-policy volatile-lru", "maxmemory-policy is volatile-lru, .* noeviction"},
					{server, "acl setuser u -wait", `\+wait`},
					{server, "acl setuser u -config", "not checked .* CONFIG GET fails for min-replicas-to-write"},
				}...)
			}
			if topology == "Sentinel" {
				deviations = append(deviations, deviation{p.replica, "config set repl-diskless-sync-delay 5", "repl-diskless-sync-delay is 5, .* set it to 0"})
			} else {
				for _, server := range []*redis.Client{p.master, p.replica} {
					deviations = append(deviations, deviation{server, "config set cluster-allow-replica-migration yes", "migration is yes, .* set it to no"})
				}
			}
			for _, d := range deviations {
				tell(t, d.on, d.change)
				all := p.complaints(t, 0, guard)
				names(t, all, clitest.Warning, d.on, d.want)
				require.Len(t, all, 1, d.change)
				tell(t, d.on, rightSettings)
				tell(t, d.on, rightUser)
			}

			names(t, p.complaints(t, 0, "--restart-guard 30s"), clitest.Warning, p.timer, "is 30000, so locks with a TTL of 30s can run out")

			tell(t, p.replica, "acl setuser u -config")
			tell(t, p.replica, "config set min-replicas-to-write 0")
			names(t, p.complaints(t, 0, guard), clitest.Warning, p.replica, "min-replicas-to-write is off")
			tell(t, p.replica, rightSettings)
			tell(t, p.replica, rightUser)

			tell(t, p.replica, "acl setuser u -info")
			names(t, p.complaints(t, 0, guard), clitest.Warning, p.replica, `lacks \+info`)
			tell(t, p.master, "acl setuser u -wait")
			names(t, p.complaints(t, exit.Unhealthy, "--replicas 1"), clitest.Problem, p.master, `\+wait`)
			tell(t, p.master, rightUser)
			names(t, p.complaints(t, 0, "--replicas 2"), clitest.Warning, p.master, "--replicas is 2, .* use 1")

			tell(t, p.timer, p.setTimeout+"4999")
			all := p.complaints(t, 0, guard)
			names(t, all, clitest.Warning, p.timer, "is 4999, .* set it to 5000")
			names(t, all, clitest.Warning, p.master, "min-replicas-max-lag is 10")
			require.Empty(t, p.complaints(t, 0, ""), "nobody has asked for the checklist")

			p.replicaProcess.Kill()
			clitest.AwaitReplicas(t, p.master, 1)
			all = p.complaints(t, 0, guard)
			names(t, all, clitest.Warning, p.master, "1 online: it needs 2")
			names(t, all, clitest.Warning, p.replica, "not checked")
		})
	}
}

func TestDoctorAsksForTwoOfThreeReplicasAlsoIfOneHangs(t *testing.T) {
	t.Parallel()
	p := sentinelProduction(t, 3)
	require.NoError(t, p.replicaProcess.Freeze())
	all := p.complaints(t, 0, "--replicas 1")
	names(t, all, clitest.Warning, p.master, "min-replicas-to-write is 1, .* set it to 2")
	names(t, all, clitest.Warning, p.master, "--replicas is 1, .* wakes from a freeze .* use 2")
	names(t, all, clitest.Warning, p.replica, "not checked")
}

func TestDoctorFindsSentinelsOfTwoMastersAndWithoutAQuorum(t *testing.T) {
	t.Parallel()
	p, other := sentinelProduction(t, 1), sentinelProduction(t, 1)
	tell(t, p.timer, "sentinel set "+redisserver.MasterName+" quorum 3")

	// Each client of a whole run would pick a master by chance, so only the sentinels are read.
	x := &Examination{server: &connect.Servers{
		Sentinel: redisserver.MasterName,
		Nodes:    []*redis.Options{{}},
		Failover: &redis.FailoverOptions{SentinelAddrs: []string{p.timer.Options().Addr, other.timer.Options().Addr}},
	}}
	x.sentinels, _ = x.readSentinels(t.Context())
	all := judged(x, warning)
	require.Contains(t, all, p.timer.Options().Addr+": its master is "+p.master.Options().Addr)
	require.Contains(t, all, p.timer.Options().Addr+": it reaches 2 of 2 sentinels, itself included, and a failover needs 3")
}

func TestDoctorFindsASentinelWithInfoOnTheMasterAlone(t *testing.T) {
	t.Parallel()
	p := sentinelProduction(t, 1)
	tell(t, p.master, "acl setuser watcher on >word &* +@all")
	tell(t, p.replica, "acl setuser watcher on >word &* +@all -info")
	tell(t, p.timer, "sentinel set "+redisserver.MasterName+" auth-user watcher auth-pass word")
	tell(t, p.timer, "sentinel reset "+redisserver.MasterName) // it forgets the earlier replies
	clitest.Eventually(t, func() bool {
		replicas, _ := p.timer.Do(t.Context(), "sentinel", "replicas", redisserver.MasterName).Slice()
		return len(replicas) == 1 && connect.Field(replicas[0], "flags") == "slave"
	}, "the sentinel has found the replica again")

	p.flags += " -u redis://" + p.timer.Options().Addr
	names(t, p.complaints(t, 0, "--replicas 1"), clitest.Warning, p.timer, `can promote no replica, .* \+info on every server`)
}

func TestDoctorKnowsThatAnUnannouncedReplicaCanBePromoted(t *testing.T) {
	t.Parallel()
	s := redistest.StartPatientSentinels(t, 2, 1).Sentinels
	tell(t, clitest.ClientOf(t, s.Replicas[0]), "config set replica-priority 0")
	tell(t, clitest.ClientOf(t, s.Replicas[1]), "config set replica-announced no")

	var m member
	clitest.Eventually(t, func() bool {
		m = visit(t.Context(), redis.Options{}, s.Addrs(), New(&connect.Servers{Sentinel: s.Name}).readSentinel)[0]
		return m.view.master.runID != "" && len(m.view.replicas) == 1 && m.view.replicas[0].barred
	}, "the sentinel has learnt both settings")
	require.Zero(t, m.compareReach())
}

func TestTheChecklistsCallWorksUnderTheDocumentedACL(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/redis.md")
	require.NoError(t, err)
	s := redistest.StartPatientSentinels(t, 2, 1).Sentinels
	tell(t, clitest.ClientOf(t, s.Sentinels[0]), "sentinel set "+s.Name+" down-after-milliseconds 30000")
	for _, server := range append([]*redisserver.Server{s.Master}, s.Replicas...) {
		tell(t, clitest.ClientOf(t, server), rightSettings)
		tell(t, clitest.ClientOf(t, server), regexp.MustCompile("ACL SETUSER locker .*").FindString(string(page))+" +info +wait")
	}
	call := regexp.MustCompile(".*redislock doctor --restart-guard[^`]*").FindString(string(page))
	call = strings.NewReplacer("redislock", `"$REDISLOCK"`, "main", s.Name, "a:26379?", s.Addrs()[0]+"?read_timeout=10s&").Replace(call)
	require.Contains(t, call, s.Addrs()[0])

	out := clitest.Nowhere(t).Script(t, call).Output(0)
	require.Regexp(t, `ok +all +handover`, out)
	require.Equal(t, 3, strings.Count(out, "min-replicas-to-write is on"), out)
	require.NotContains(t, out, "the user lacks")
}

func TestAMemberThatRefusesTheLoginIsNotBlamedOnThePassword(t *testing.T) {
	_, _, client := clitest.Serve(t)
	for _, password := range []string{"secret", `"secret"`} {
		m := visit(t.Context(), redis.Options{Username: "u", Password: password}, []string{client.Options().Addr}, nil)[0]
		require.ErrorContains(t, m.err, "refuses the user or the password: give all servers the same users")
	}
}

func TestDoctorAsksOneServerForNoReplicas(t *testing.T) {
	s, _, _ := clitest.Serve(t)
	require.Empty(t, production{flags: "-u " + string(s)}.complaints(t, 0, "--restart-guard 30s"))
	clitest.Says(t, clitest.Findings(t, s, 0, "--restart-guard", "30s")["persistence"], clitest.OK, "guard covers")
	clitest.Says(t, clitest.Findings(t, s, exit.Unhealthy, "--replicas", "1")["replicas"], clitest.Problem, "0 online", "every acquisition fails")
}

func TestDoctorSendsOneServersPasswordToNoOther(t *testing.T) {
	_, master, client := clitest.Serve(t, "--repl-diskless-sync-delay", "0")
	host, port, _ := strings.Cut(master.Addr, ":")
	replica := redistest.Start(t, "--replicaof", host, port).Client(nil)
	clitest.AwaitReplicas(t, client, 1)
	tell(t, client, rightUser)
	all := production{flags: "-u redis://u:secret@" + master.Addr}.complaints(t, 0, "--restart-guard 30s")
	require.Empty(t, replica.Do(t.Context(), "acl", "log").Val(), "it has refused a login")
	names(t, all, clitest.Warning, replica, "not checked .* --sentinel")
	all = production{flags: "-u " + master.Addr}.complaints(t, 0, "--restart-guard 30s")
	names(t, all, clitest.Warning, replica, "min-replicas-to-write is 0")
}

func TestDoctorSendsAClustersPasswordOnlyToItsNodes(t *testing.T) {
	t.Parallel()
	p := clusterProduction(t, 2)
	tell(t, p.master, "acl setuser u -cluster|nodes")
	tell(t, p.replica, "acl setuser u -wait")
	tell(t, p.master, "config set repl-ping-replica-period 1") // the slot map omits a replica that has received nothing
	clitest.Eventually(t, func() bool {
		//lint:ignore SA1019 doctor reads the reply of this command
		return strings.Contains(fmt.Sprint(p.master.ClusterSlots(t.Context()).Val()), p.replicaProcess.Addr)
	}, "the replica is in the slot map")
	names(t, p.complaints(t, 0, "--restart-guard 30s"), clitest.Warning, p.replica, `lacks \+wait`)

	// An imitation of NAT: the address in the master's INFO leads to another server.
	stranger := redistest.Start(t).Client(nil)
	_, port, _ := strings.Cut(stranger.Options().Addr, ":")
	tell(t, p.replica, "config set replica-announce-port "+port)
	tell(t, p.replica, "client kill type master")
	clitest.Eventually(t, func() bool {
		return strings.Contains(p.master.Info(t.Context(), "replication").Val(), "port="+port+",state=online")
	}, "the replica is back")
	all := p.complaints(t, 0, "--restart-guard 30s")
	require.Empty(t, stranger.Do(t.Context(), "acl", "log").Val(), "it has refused a login")
	names(t, all, clitest.Warning, stranger, `not checked .* \+cluster\|nodes`)
}

func TestDoctorFindsQuorumNodesThatCannotRunTheGuard(t *testing.T) {
	t.Parallel()
	flags := []string{"--restart-guard", "30s", "--quorum"}
	var nodes []*redis.Client
	for range 3 {
		server := redistest.Start(t)
		flags, nodes = append(flags, "-u", server.Addr), append(nodes, server.Client(nil))
	}
	clitest.Says(t, clitest.Findings(t, clitest.Nowhere(t), 0, flags...)["restart guard"], clitest.OK)
	tell(t, nodes[0], "acl setuser default -info")
	clitest.Says(t, clitest.Findings(t, clitest.Nowhere(t), 0, flags...)["restart guard"], clitest.Warning, "one failure less", "+info")
	tell(t, nodes[1], "acl setuser default -info")
	clitest.Says(t, clitest.Findings(t, clitest.Nowhere(t), exit.Unhealthy, flags...)["restart guard"], clitest.Problem, "every acquisition fails", "+info")
}

func TestAddressesOfReplicas(t *testing.T) {
	t.Parallel()
	require.Equal(t, []string{"[::1]:2", "b.test:3"}, replicasInCluster(`a ::1:2@12 slave,fail me 0 0 1 disconnected
me ::1:1@11 myself,master - 0 0 1 connected 0-100
b ::1:3@13,b.test slave me 0 0 1 connected
c :0@0 slave,noaddr me 0 0 1 disconnected
d ::1:4@14 slave other 0 0 1 connected
`))
	addrs, online := replicasInInfo(fields("slave0:ip=::1,port=2,state=online\nslave1:ip=::1,port=0,state=online\nslave2:ip=b.test,port=3,state=wait_bgsave"))
	require.Equal(t, []string{"[::1]:2", "b.test:3"}, addrs)
	require.Equal(t, 1, online)

	dead := instanceOf([]any{"ip", "::1", "port", "2", "runid", "a", "flags", "s_down,slave,disconnected"})
	require.Equal(t, instance{addr: "[::1]:2", runID: "a", down: true, disconnected: true}, dead)
	backup := instanceOf([]any{"ip", "::1", "port", "0"})
	require.Equal(t, []string{"[::1]:2"}, addressesOf([]instance{dead, backup}))
}
