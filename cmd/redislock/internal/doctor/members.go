//go:build unix

package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
)

// This file finds the replicas and the sentinels, and reads their settings. checklist.go judges them.

// The settings that the checklist names.
const (
	minReplicas = "min-replicas-to-write"
	maxLag      = "min-replicas-max-lag"
	syncDelay   = "repl-diskless-sync-delay"
	nodeTimeout = "cluster-node-timeout"
	migration   = "cluster-allow-replica-migration"
	downAfter   = "down-after-milliseconds"
)

// visitWithin bounds all requests to one replica or sentinel.
const visitWithin = 5 * time.Second

var errPasswordWithheld = errors.New("only INFO names this address, so it gets no password: use --sentinel, --cluster with +cluster|nodes, or TLS")

// A member is a server that takes part in a failover: a master, a replica or a sentinel.
type member struct {
	addr     string
	info     map[string]string // empty if INFO fails, and for a sentinel
	settings map[string]int    // those that could be read
	lacks    []string          // the rights that the user lacks on a replica
	tried    bool              // whether those rights could be tried
	view     view              // only of a sentinel
	err      error             // why it could not be read in full
}

// A view is what a sentinel knows. What it did not tell is zero.
type view struct {
	master          instance
	replicas, peers []instance
	unlisted        int // how many more replicas it knows than it has named, as with replica-announced no
	quorum          int // 0 also if the peers are unknown
}

// An instance is a server as a sentinel sees it.
type instance struct {
	addr  string // empty for a tool such as redis-cli --rdb, which a sentinel takes for a replica, and never forgets
	runID string // empty until it has answered
	down  bool

	disconnected bool
	infoAge      time.Duration // since its last reply to INFO
	barred       bool          // a replica whose replica-priority is 0
	unlinked     time.Duration // for how long a replica has been without its master
}

func instanceOf(reply any) instance {
	milliseconds := func(name string) time.Duration {
		n, _ := strconv.ParseInt(connect.Field(reply, name), 10, 64)
		return time.Duration(n) * time.Millisecond
	}
	flags := connect.Field(reply, "flags")
	i := instance{
		runID:        connect.Field(reply, "runid"),
		down:         strings.Contains(flags, "s_down"),
		disconnected: strings.Contains(flags, "disconnected"),
		infoAge:      milliseconds("info-refresh"),
		barred:       connect.Field(reply, "slave-priority") == "0",
		unlinked:     milliseconds("master-link-down-time"),
	}
	if port := connect.Field(reply, "port"); port != "0" {
		i.addr = net.JoinHostPort(connect.Field(reply, "ip"), port)
	}
	return i
}

func addressesOf(instances []instance) (addrs []string) {
	for _, i := range instances {
		if i.addr != "" {
			addrs = append(addrs, i.addr)
		}
	}
	return addrs
}

// A shard is a master and its replicas.
type shard struct {
	master   member
	replicas []member // also those that are down, if the sentinels or the cluster remember them
	online   int      // how many follow the master now; -1 if INFO does not tell
	waitErr  error    // the master's reply to WAIT
}

func (s shard) members() []member { return append([]member{s.master}, s.replicas...) }

// visit reads the servers at these addresses, all at once. It connects to them as to like.
func visit(ctx context.Context, like redis.Options, addrs []string, read func(context.Context, *redis.Client, *member) error) []member {
	ctx, cancel := context.WithTimeout(ctx, visitWithin)
	defer cancel()
	members := make([]member, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			m, options := &members[i], like
			m.addr, m.settings = addr, make(map[string]int)
			options.Network, options.Addr = "tcp", addr
			const remedy = "give all servers the same users"
			client, _, err := connect.Greet(ctx, &options, remedy)
			defer connect.Discard(client)
			if wrong, ok := errors.AsType[*connect.Mistake](err); ok && wrong.LoginRefused && options.Password != "" {
				// If the URL were to blame, the probe would say so.
				wrong.Text = "refuses the user or the password: " + remedy
			}
			if m.err = err; err == nil {
				m.err = read(ctx, client, m)
			}
		})
	}
	wg.Wait()
	return members
}

// note keeps a setting whose value is a number, or a switch, which it keeps as 0 or 1.
func (m *member) note(name, value string) error {
	switch value {
	case "no":
		value = "0"
	case "yes":
		value = "1"
	}
	n, err := strconv.Atoi(value)
	if err != nil {
		return fmt.Errorf("the server does not tell %s", name)
	}
	m.settings[name] = n
	return nil
}

// readSentinels reads the sentinels of the URLs and those that they know. It also returns the replicas that they know.
func (x *Examination) readSentinels(ctx context.Context) (sentinels []member, replicas []string) {
	given := x.server.Failover.SentinelAddrs
	sentinels = visit(ctx, *x.server.Nodes[0], given, x.readSentinel)
	var peers []string
	for _, m := range sentinels {
		peers = append(peers, addressesOf(m.view.peers)...)
	}
	others := slices.Compact(slices.Sorted(slices.Values(peers)))
	others = slices.DeleteFunc(others, func(addr string) bool { return slices.Contains(given, addr) })
	sentinels = append(sentinels, visit(ctx, *x.server.Nodes[0], others, x.readSentinel)...)
	for _, m := range sentinels {
		if known := addressesOf(m.view.replicas); len(known) > len(replicas) {
			replicas = known
		}
	}
	return sentinels, replicas
}

func (x *Examination) readSentinel(ctx context.Context, sentinel *redis.Client, m *member) error {
	master, err := sentinel.Do(ctx, "sentinel", "master", x.server.Sentinel).Result()
	if err != nil {
		return fmt.Errorf("SENTINEL MASTER fails, so %s is unknown: %w", downAfter, err)
	}
	peers, peersErr := x.knownTo(ctx, sentinel, "sentinels")
	replicas, replicasErr := x.knownTo(ctx, sentinel, "replicas")
	m.view = view{master: instanceOf(master), replicas: replicas, peers: peers}
	if known, err := strconv.Atoi(connect.Field(master, "num-slaves")); err == nil {
		m.view.unlisted = known - len(replicas)
	}
	if peersErr == nil {
		m.view.quorum, _ = strconv.Atoi(connect.Field(master, "quorum"))
	}
	return cmp.Or(m.note(downAfter, connect.Field(master, downAfter)), peersErr, replicasErr)
}

// knownTo returns the "replicas" or the other "sentinels" that a sentinel knows.
func (x *Examination) knownTo(ctx context.Context, sentinel *redis.Client, kind string) (known []instance, err error) {
	all, err := sentinel.Do(ctx, "sentinel", kind, x.server.Sentinel).Slice()
	if err != nil {
		return nil, fmt.Errorf("its %s are unknown: %w", kind, err)
	}
	for _, each := range all {
		known = append(known, instanceOf(each))
	}
	return known, nil
}

// readShard reads this master, whose reply to INFO is given, and its replicas.
func (t trial) readShard(ctx context.Context, info map[string]string) {
	s := shard{master: member{addr: t.name, info: info, settings: make(map[string]int)}}
	s.master.err = t.readSettings(ctx, t.node, &s.master)
	s.waitErr = t.node.Do(ctx, mayWait.args...).Err()

	known := t.watched
	var inCluster []string
	if t.slots {
		known = replicasInCluster(t.node.ClusterNodes(ctx).Val())
		//lint:ignore SA1019 CLUSTER SHARDS needs Redis 7, and a right that the documented ACL lacks
		inCluster = append(nodesOf(t.node.ClusterSlots(ctx).Val()), known...)
	}
	var connected []string
	if connected, s.online = replicasInInfo(info); len(connected) > len(known) {
		known = connected
	}
	like := *t.server.Nodes[0]
	if o := t.server.Failover; o != nil {
		like.Username, like.Password = o.Username, o.Password
	}
	var trusted []string
	for _, addr := range slices.Sorted(slices.Values(known)) {
		if t.getsPassword(addr, inCluster) {
			trusted = append(trusted, addr)
		} else {
			s.replicas = append(s.replicas, member{addr: addr, err: errPasswordWithheld})
		}
	}
	s.replicas = append(s.replicas, visit(ctx, like, trusted, t.readReplica)...)

	t.mu.Lock()
	defer t.mu.Unlock()
	t.masters = append(t.masters, s)
}

// getsPassword reports whether doctor may log in to a replica at this address. Behind a tunnel or NAT, an address from
// INFO can lead to a stranger. inCluster has the addresses that a cluster gives for its nodes.
func (x *Examination) getsPassword(addr string, inCluster []string) bool {
	return x.server.Failover != nil || // Sentinel sends its clients to the addresses from INFO too
		x.server.Nodes[0].Password == "" || // there is nothing to give away
		x.server.Nodes[0].TLSConfig != nil || // a stranger lacks the certificate
		slices.Contains(inCluster, addr)
}

func (t trial) readReplica(ctx context.Context, replica *redis.Client, m *member) (err error) {
	info := fields(replica.Info(ctx).Val())
	if info["role"] == "master" {
		return errors.New("it is listed as a replica, but a master answers at this address")
	}
	m.info = info
	unread := t.readSettings(ctx, replica, m)
	if m.lacks, err = t.lackingOnReplica(ctx, replica); err != nil {
		err = fmt.Errorf("the user's rights are unknown: %w", err)
	}
	m.tried = err == nil
	return cmp.Or(unread, err)
}

func (t trial) readSettings(ctx context.Context, node *redis.Client, m *member) error {
	names := []string{minReplicas, maxLag}
	if t.slots {
		names = append(names, nodeTimeout, migration) // last, as Redis before 6.2.2 lacks it
	} else if t.server.Failover != nil {
		names = append(names, syncDelay)
	}
	for i, name := range names { // Redis 6 takes one name at a time
		values, err := node.ConfigGet(ctx, name).Result()
		if err == nil {
			err = m.note(name, values[name])
		}
		if err != nil {
			return fmt.Errorf("CONFIG GET fails for %s: %w", strings.Join(names[i:], ", "), err)
		}
	}
	return nil
}

// replicasInInfo returns the replicas that are connected to a master, and how many of them have finished their
// synchronization, or -1 if INFO does not tell.
func replicasInInfo(info map[string]string) (addrs []string, online int) {
	if info["connected_slaves"] != "0" && info["slave0"] == "" {
		return nil, -1
	}
	for _, f := range followersInInfo(info) {
		if f.isTool() {
			continue
		}
		addrs = append(addrs, net.JoinHostPort(f["ip"], f["port"]))
		if f["state"] == "online" {
			online++
		}
	}
	return addrs, online
}

// A follower has the fields by which INFO describes a replica, or a tool that poses as one.
type follower map[string]string

// isTool reports whether the follower is no server, as it has announced no port.
func (f follower) isTool() bool { return f["port"] == "0" }

func followersInInfo(info map[string]string) (all []follower) {
	for {
		line, ok := info["slave"+strconv.Itoa(len(all))] // ip=…,port=…,state=…,offset=…
		if !ok {
			return all
		}
		all = append(all, fields(strings.NewReplacer(",", "\n", "=", ":").Replace(line)))
	}
}

// replicasInCluster returns the replicas of the node that gave this reply to CLUSTER NODES.
func replicasInCluster(nodes string) (addrs []string) {
	self, byMaster := "", make(map[string][]string)
	for line := range strings.Lines(nodes) {
		var id, endpoint, flags, master string // the endpoint is ip:port@bus[,hostname[,…]]
		_, err := fmt.Sscan(line, &id, &endpoint, &flags, &master)
		addr, rest, _ := strings.Cut(endpoint, "@")
		switch colon := strings.LastIndex(addr, ":"); {
		case strings.Contains(flags, "myself"):
			self = id
		case err == nil && colon > 0:
			host := cmp.Or(strings.Split(rest+",", ",")[1], addr[:colon])
			byMaster[master] = append(byMaster[master], net.JoinHostPort(host, addr[colon+1:]))
		}
	}
	return byMaster[self]
}

// nodesOf returns the addresses in a reply to CLUSTER SLOTS, which every client of a cluster may send.
func nodesOf(slots []redis.ClusterSlot) (addrs []string) {
	for _, slot := range slots {
		for _, node := range slot.Nodes {
			addrs = append(addrs, node.Addr)
		}
	}
	return addrs
}
