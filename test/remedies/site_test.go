package remedies

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// downAfter is how long Sentinels and a cluster's nodes wait for a silent master. Setups without the checklist have this
// value of it too, as they would otherwise need longer leases to show the same harm.
const downAfter = 5 * time.Second

// A setup is what an operator and a programmer have chosen.
type setup struct {
	checklist bool     // the servers have the checklist's lines for their topology,
	except    []string // but not these
	redis     settings // of servers without the checklist
	options   []redislock.Option
	ttl       time.Duration // of the locks; 0 for the usual one
}

func (s setup) lease() time.Duration { return cmp.Or(s.ttl, ttl) }

func (s setup) without(lines ...string) setup {
	s.except = lines
	return s
}

// settings returns what the setup changes in a topology for which the checklist has these lines.
func (s setup) settings(t *testing.T, lines settings) settings {
	if !s.checklist {
		return s.redis
	}
	lines = maps.Clone(lines)
	for _, name := range s.except {
		require.Contains(t, lines, name)
		delete(lines, name)
	}
	return lines
}

func arguments(changes settings) (args []string) {
	for name, value := range changes {
		args = append(args, "--"+name, value)
	}
	return args
}

// A site is a topology with two programs. Faults hit its master, which has the keys with the tag {b}.
type site struct {
	servers, sentinels []*redisserver.Server

	master   *redisserver.Server
	replicas []*redisserver.Server
	front    *redistest.Proxy // through which they reach the master
	ttl      time.Duration

	// The holder reaches the servers through its ways, and learns of no failover. The rival does.
	holder, rival *redislock.LockManager
	ways          []*redistest.Proxy
	// managers gives each of the two another manager, with a client of its own. Only a site with Sentinel has it.
	managers func(...redislock.Option) (holder, rival *redislock.LockManager)

	// isolate begins or ends a partition, with the master and the holder on one side.
	isolate func(bool)
	// split cuts these nodes of a cluster off from the others, but only on the bus. Without nodes, it ends that.
	split func(away ...*redisserver.Server)

	// rivalAt starts another rival, which is given the new master's address and so loses no time on the old one.
	rivalAt func(*redisserver.Server) *redislock.LockManager
}

type topology func(*testing.T, setup) *site

func oneServer(t *testing.T, c setup) *site {
	s := &site{ttl: c.lease(), master: startInstalled(t, c.settings(t, readChecklist(t).Standalone))}
	s.servers = append(s.servers, s.master)
	s.holder = newManager(t, clientOf(t, s.addWay(t, s.master).Addr), c.options...)
	s.rival = newManager(t, clientOf(t, s.master.Addr), c.options...)
	return s
}

// quorum has three nodes. The holder never reaches the first, and the master is the second, so that the two programs'
// majorities share only that one.
func quorum(t *testing.T, c setup) *site {
	s := &site{ttl: c.lease()}
	var holders, rivals []redis.UniversalClient
	for i := range 3 {
		node := startInstalled(t, c.settings(t, readChecklist(t).Standalone))
		s.servers = append(s.servers, node)
		if i == 1 {
			s.master = node
		}
		holders = append(holders, clientOf(t, s.addWay(t, node).Addr))
		rivals = append(rivals, clientOf(t, node.Addr))
	}
	s.ways[0].Silent.Store(true)
	s.holder, s.rival = newQuorum(t, holders, c.options...), newQuorum(t, rivals, c.options...)
	return s
}

// sentinel has two replicas and three Sentinels, which all know the master by the address of a proxy.
func sentinel(t *testing.T, c setup) *site {
	servers := startSentinels(t, 3, c.settings(t, readChecklist(t).Sentinel))
	s := &site{ttl: c.lease(), master: servers.Master, replicas: servers.Replicas, sentinels: servers.Sentinels.Sentinels}
	s.servers = append([]*redisserver.Server{s.master}, servers.Replicas...)
	s.front = redistest.StartProxy(t, s.master.Addr)
	host, port := hostAndPort(t, s.front.Addr)
	for _, replica := range servers.Replicas {
		do(t, replica, "replicaof", host, port)
	}
	s.awaitReplicas(t, port)
	monitor(t, servers, s.front.Addr)
	for _, watcher := range s.sentinels {
		do(t, watcher, "sentinel", "set", servers.Name, "failover-timeout", failoverTimeout)
	}

	s.isolate = func(on bool) { silence(s.front, on) }
	s.managers = func(opts ...redislock.Option) (holder, rival *redislock.LockManager) {
		following := servers.Client(func(o *redis.FailoverOptions) {
			o.DialTimeout, o.ReadTimeout, o.MaxRetries = 5*time.Second, time.Second, -1
		})
		return newManager(t, clientOf(t, s.addWay(t, s.master).Addr), opts...), newManager(t, following, opts...)
	}
	s.holder, s.rival = s.managers(c.options...)
	s.rivalAt = func(heir *redisserver.Server) *redislock.LockManager {
		return newManager(t, clientOf(t, heir.Addr), c.options...)
	}
	return s
}

// cluster has three masters with two replicas each. Every node announces a proxy as its port on the cluster's bus, and
// the master also one as its port for clients and replicas.
func cluster(t *testing.T, c setup) *site {
	servers := startCluster(t, 3, 2, c.settings(t, readChecklist(t).Cluster))
	s := &site{ttl: c.lease(), servers: servers.Servers, master: servers.Servers[0], replicas: servers.Servers[3:5]}
	connect := staleCluster(t, servers, s.master, s.addWay(t, s.master))
	var bus []*redistest.Proxy
	var announced []string
	for _, node := range servers.Servers {
		host, port := hostAndPort(t, node.Addr)
		number, err := strconv.Atoi(port)
		require.NoError(t, err)
		proxy := redistest.StartProxy(t, net.JoinHostPort(host, strconv.Itoa(number+10000)))
		_, port = hostAndPort(t, proxy.Addr)
		configure(t, node, settings{"cluster-announce-bus-port": port})
		bus, announced = append(bus, proxy), append(announced, "@"+port)
	}
	s.front = redistest.StartProxy(t, s.master.Addr)
	_, port := hostAndPort(t, s.front.Addr)
	configure(t, s.master, settings{"cluster-announce-port": port})
	announced = append(announced, s.front.Addr)
	for _, node := range servers.Servers {
		client := servers.Node(node)
		await(t, "the node knows all proxies", func() bool {
			view := client.ClusterNodes(ctx).Val()
			return !strings.Contains(view, "fail") && !slices.ContainsFunc(announced, func(addr string) bool { return !strings.Contains(view, addr) })
		})
	}
	s.awaitReplicas(t, port)

	s.split = splitter(t, s.servers, bus)
	s.isolate = func(on bool) {
		silence(s.front, on)
		silence(bus[0], on)
		if on {
			s.split(s.master)
		} else {
			s.split()
		}
	}
	rival := func(seeds ...string) *redislock.LockManager {
		return newManager(t, servers.Client(func(o *redis.ClusterOptions) {
			o.Addrs, o.DialTimeout, o.DialerRetries = seeds, time.Second, 1
		}), c.options...)
	}
	s.holder, s.rival = newManager(t, connect, c.options...), rival(servers.Addrs()[1:]...)
	s.rivalAt = func(heir *redisserver.Server) *redislock.LockManager { return rival(heir.Addr) }
	return s
}

// splitter returns site.split for nodes with these proxies on the bus.
func splitter(t *testing.T, nodes []*redisserver.Server, bus []*redistest.Proxy) func(...*redisserver.Server) {
	const sender = 40 // the offset at which a message names it
	ids := map[*redisserver.Server][]byte{}
	for _, node := range nodes {
		ids[node] = []byte(do(t, node, "cluster", "myid").(string))
	}
	return func(away ...*redisserver.Server) {
		for i, to := range nodes {
			crosses := func(message []byte) bool {
				fromAway := len(message) > sender && slices.ContainsFunc(away, func(node *redisserver.Server) bool {
					return bytes.HasPrefix(message[sender:], ids[node])
				})
				return fromAway != slices.Contains(away, to)
			}
			bus[i].Swallows.Store(&crosses)
		}
	}
}

// staleCluster returns a client that keeps the present list of slots, and reaches one master through a proxy.
func staleCluster(t *testing.T, servers *redistest.Cluster, master *redisserver.Server, way *redistest.Proxy) *redis.ClusterClient {
	//lint:ignore SA1019 ClusterOptions.ClusterSlots takes the reply of this command
	slots, err := servers.Node(master).ClusterSlots(ctx).Result()
	require.NoError(t, err)
	for i := range slots {
		slots[i].Nodes = slots[i].Nodes[:1]
		if slots[i].Nodes[0].Addr == master.Addr {
			slots[i].Nodes[0].Addr = way.Addr
		}
	}
	return servers.Client(func(o *redis.ClusterOptions) {
		o.ClusterSlots = func(context.Context) ([]redis.ClusterSlot, error) { return slots, nil }
		o.ReadTimeout = harness.Patience
	})
}

func (s *site) addWay(t *testing.T, to *redisserver.Server) *redistest.Proxy {
	way := redistest.StartProxy(t, to.Addr)
	s.ways = append(s.ways, way)
	return way
}

// cutOffHolder keeps the holder from learning of a loss before its lease ends. Otherwise chance would decide whether it
// does so before the rival comes.
func (s *site) cutOffHolder() {
	for _, way := range s.ways {
		way.Silent.Store(true)
	}
}

// stallReplicas lets one more acknowledgement through to the master, and then blocks the replicas' connections. So the
// master does not learn that they hang up, as on a network that drops packets. A silent proxy alone would tell it.
// It calls step while it waits.
func (s *site) stallReplicas(t *testing.T, step func()) {
	var acks atomic.Int64
	stall := func(piece []byte) bool {
		if !bytes.Contains(piece, []byte("REPLCONF")) || acks.Add(1) == 1 {
			return false
		}
		<-t.Context().Done()
		return true
	}
	s.front.Swallows.Store(&stall)
	defer s.front.Swallows.Store(nil)
	await(t, "each replica's connection is blocked", func() bool {
		step()
		return int(acks.Load()) > len(s.replicas)
	})
}

func silence(p *redistest.Proxy, on bool) {
	p.Silent.Store(on)
	if !on {
		p.Cut() // these connections have lost bytes
	}
}

// awaitReplicas waits until the replicas follow the master at that port, and confirm what it sends.
func (s *site) awaitReplicas(t *testing.T, port string) {
	for _, replica := range s.replicas {
		client := clientOf(t, replica.Addr)
		await(t, "the replica follows the proxy", func() bool {
			info := replication(client)
			return info["master_port"] == port && info["master_link_status"] == "up"
		})
	}
}

// awaitPromotion waits until one replica follows the other, and returns the new master.
func (s *site) awaitPromotion(t *testing.T) *redisserver.Server {
	clients := []*redis.Client{clientOf(t, s.replicas[0].Addr), clientOf(t, s.replicas[1].Addr)}
	var heir int
	await(t, "a replica is promoted", func() bool {
		heir = slices.IndexFunc(clients, func(replica *redis.Client) bool {
			return strings.Contains(replication(replica)["slave0"], "state=online")
		})
		return heir >= 0
	})
	return s.replicas[heir]
}

// untilDemoted calls step until the old master follows the new one.
func (s *site) untilDemoted(t *testing.T, step func()) {
	old := clientOf(t, s.master.Addr)
	await(t, "the old master follows the new one", func() bool {
		demoted := replication(old)["master_link_status"] == "up"
		step()
		return demoted
	})
}

func replication(server *redis.Client) map[string]string {
	return server.InfoMap(ctx, "replication").Val()["Replication"]
}

func startServer(t *testing.T, o redisserver.Options) *redisserver.Server {
	redistest.NeedServer(t)
	o.Dir = t.TempDir()
	server, err := redisserver.Start(o)
	require.NoError(t, err)
	t.Cleanup(server.Kill)
	return server
}

// configure changes settings, for now and for after a restart.
func configure(t *testing.T, server *redisserver.Server, changes settings) {
	for name, value := range changes {
		do(t, server, "config", "set", name, value)
	}
	server.Args = slices.Concat(server.Args, arguments(changes))
}

func do(t *testing.T, server *redisserver.Server, command ...any) any {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: server.Addr, ReadTimeout: harness.Patience})
	defer client.Close()
	reply, err := client.Do(ctx, command...).Result()
	require.NoError(t, err)
	return reply
}

func clientOf(t *testing.T, addr string) *redis.Client {
	client := redis.NewClient(&redis.Options{Addr: addr})
	t.Cleanup(redistest.Closer(client))
	return client
}

func hostAndPort(t *testing.T, addr string) (host, port string) {
	host, port, err := net.SplitHostPort(addr)
	require.NoError(t, err)
	return host, port
}

var quiet = redislock.WithLogger(slog.New(slog.DiscardHandler))

// newManager differs from the harness's in that Close may fail: many of these managers end cut off from Redis.
func newManager(t *testing.T, client redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	m, err := redislock.NewLockManager(client, append(slices.Clip(opts), quiet)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = m.Close() })
	return m
}

func newQuorum(t *testing.T, clients []redis.UniversalClient, opts ...redislock.Option) *redislock.LockManager {
	m, err := redislock.NewQuorumManager(clients, append(slices.Clip(opts), quiet)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = m.Close() })
	return m
}
