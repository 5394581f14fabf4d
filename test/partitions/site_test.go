package partitions

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/checklist"
)

// A site is the servers of a topology.
type site struct {
	shards    [][]*machine // each a master, and then its two replicas
	sentinels []*machine   // none in a cluster
}

type topology func(*testing.T, checklist.Checklist) *site

func startSentinel(t *testing.T, list checklist.Checklist) *site {
	master := newMachine(t, "127.1.0.1", lines(list.Sentinel))
	replica := lines(list.Sentinel) + fmt.Sprintln("replicaof", master.ip, port)
	s := &site{shards: [][]*machine{{master, newMachine(t, "127.1.0.2", replica), newMachine(t, "127.1.0.3", replica)}}}
	await(t, func() error { return replicating(s.shards[0]) })
	config := fmt.Sprintln("sentinel monitor main", master.ip, port, 2)
	for name, value := range list.SentinelConf {
		config += fmt.Sprintln("sentinel", name, "main", value)
	}
	for i := range 3 {
		s.sentinels = append(s.sentinels, newMachine(t, fmt.Sprint("127.2.0.", i+1), config, "--sentinel"))
	}
	await(t, s.healthy)
	return s
}

func startCluster(t *testing.T, list checklist.Checklist) *site {
	const masters, slots = 3, 16384
	s := &site{shards: make([][]*machine, masters)}
	for i := range s.shards {
		for j := range 3 {
			m := newMachine(t, fmt.Sprintf("127.1.%d.%d", i, j+1), lines(list.Cluster)+"cluster-enabled yes\n")
			s.shards[i] = append(s.shards[i], m)
			require.NoError(t, m.says("OK", "cluster", "meet", s.shards[0][0].ip, port))
		}
		master := s.shards[i][0]
		require.NoError(t, master.says("OK", "cluster", "addslotsrange", i*slots/masters, (i+1)*slots/masters-1))
	}
	for _, shard := range s.shards {
		id, err := shard[0].client.Do(t.Context(), "cluster", "myid").Text()
		require.NoError(t, err)
		for _, m := range shard[1:] {
			await(t, func() error { return m.says("OK", "cluster", "replicate", id) })
		}
	}
	await(t, s.healthy)
	return s
}

// A role is a place in a site, which after a failover has another machine.
type role struct {
	name    string
	machine **machine
}

func (r role) String() string { return r.name }

// roles lists the masters first. Master a has the replicas a1 and a2.
func (s *site) roles() []role {
	var masters, others []role
	for i, shard := range s.shards {
		name := string(rune('a' + i))
		masters = append(masters, role{"master-" + name, &shard[0]})
		others = append(others, role{name + "1", &shard[1]}, role{name + "2", &shard[2]})
	}
	for i := range s.sentinels {
		others = append(others, role{fmt.Sprint("sentinel-", i+1), &s.sentinels[i]})
	}
	return append(masters, others...)
}

// awaitRecovery waits until no trace of a fault is left. Sentinels would take minutes for two things, which it hastens:
// to fetch a replica that stayed with the old master, and to allow a failover after one that came to nothing.
// The next fault meets the default failover-timeout again.
func (s *site) awaitRecovery(t *testing.T) {
	tellSentinels := func(command ...any) {
		for _, m := range s.sentinels {
			require.NoError(t, m.client.Do(t.Context(), command...).Err())
		}
	}
	tellSentinels("sentinel", "set", "main", "failover-timeout", 10_000)
	await(t, s.healthy)
	tellSentinels("sentinel", "set", "main", "failover-timeout", 180_000)
	tellSentinels("sentinel", "reset", "main")
	await(t, s.healthy)
}

// healthy returns an error unless each shard has a master with two replicas, and all machines agree on that.
func (s *site) healthy() error {
	var errs []error
	for _, shard := range s.shards {
		errs = append(errs, replicating(shard))
	}
	for _, m := range s.sentinels {
		errs = append(errs, m.says("status=ok,address="+s.shards[0][0].addr+",slaves=2,sentinels=3", "info", "sentinel"),
			m.says(" flags master ", "sentinel", "master", "main"),
			m.says("( flags slave .* master-link-status ok .*){2}", "sentinel", "replicas", "main"),
			m.says("( flags sentinel .*){2}", "sentinel", "sentinels", "main"))
	}
	if len(s.sentinels) == 0 {
		for _, m := range slices.Concat(s.shards...) {
			errs = append(errs, m.says("cluster_state:ok", "cluster", "info"),
				m.says(`^(\S+ \S+ (myself,)?(master .* connected \S+|slave .* connected)\n){9}$`, "cluster", "nodes"))
		}
	}
	return errors.Join(errs...)
}

// replicating moves a shard's master to the front, or returns an error if none has both others as its replicas.
func replicating(shard []*machine) error {
	i := slices.IndexFunc(shard, func(m *machine) bool {
		return m.says(`(?s)role:master(.*state=online,offset=[1-9]\d*,lag=[01]\r){2}`, "info", "replication") == nil
	})
	if i < 0 {
		return fmt.Errorf("the shard of %s has no master with two replicas", shard[0].ip)
	}
	shard[0], shard[i] = shard[i], shard[0]
	return nil
}

// client returns a client on a machine of its own, with the options of docs/failover.md.
func (s *site) client(ip string) redis.UniversalClient {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}
	if len(s.sentinels) == 0 {
		dialer.Timeout = time.Second
		return redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: addrs(slices.Concat(s.shards...)), Dialer: dialer.DialContext, DialTimeout: dialer.Timeout, DialerRetries: 1,
		})
	}
	dialer.Timeout = 5 * time.Second
	return redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "main", SentinelAddrs: addrs(s.sentinels),
		Dialer: dialer.DialContext, DialTimeout: dialer.Timeout, ReadTimeout: time.Second, MaxRetries: -1,
	})
}

func addrs(machines []*machine) (all []string) {
	for _, m := range machines {
		all = append(all, m.addr)
	}
	return all
}
