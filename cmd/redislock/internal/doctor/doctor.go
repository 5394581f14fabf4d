//go:build unix

// Package doctor examines the servers, the user's rights and the topology. doctor.go runs the checks and prints their
// findings. members.go reads replicas and sentinels, which checklist.go and comparisons.go judge.
package doctor

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
)

// A finding is the result of one of doctor's checks.
type finding struct {
	Server string `json:"server"`
	Check  string `json:"check"`
	Level  level  `json:"level"`
	Text   string `json:"text"`
}

type level string

const (
	good    level = "ok"
	warning level = "warning" // locks work now, but may be slow, or be lost or get a second holder when a server fails
	bad     level = "problem" // locks fail, or do not keep their promises
)

// An Examination checks the servers, several at a time in a cluster.
type Examination struct {
	server  *connect.Servers
	Key     string // a key that doctor may lock, without the prefix
	prefix  string
	quorum  bool
	cluster bool // the client is a cluster client
	slots   bool // of a Redis Cluster, not of Sentinel
	Poll    value.Polling
	MaxTTL  time.Duration // of the restart guard; 0 if none was named
	marker  string        // the scratch key by which the nodes of a quorum are told apart

	sentinels []member // read only for the checklist
	watched   []string // the replicas that they know

	mu        sync.Mutex
	findings  []finding
	offsets   []time.Duration   // offsets of the servers' clocks from this machine's
	runIDs    map[string]string // the name of the first server with each run_id
	keyDenied bool              // the user may not lock the default key, and no other was named
	masters   []shard           // read only for the checklist
	guardless []member          // the nodes of a quorum that cannot run the restart guard
}

// queues reports whether callers wait in a line in Redis, which takes messages from scripts.
func (x *Examination) queues() bool { return !x.quorum && !x.Poll.On() }

const DefaultKey = "redislock-doctor"

// examineWithin bounds the total time of all requests to one server.
const examineWithin = 40 * time.Second

func New(s *connect.Servers) *Examination {
	return &Examination{server: s, marker: scratchKey(""), runIDs: make(map[string]string)}
}

// A managerFunc makes a manager on the clients that are examined.
type managerFunc = func(...redislock.Option) (*redislock.LockManager, error)

// Run runs all checks and prints the findings. It returns how to exit, or the cause of ctx.
func (x *Examination) Run(ctx context.Context, p *output.Printer, prefix string, clients []redis.UniversalClient, newManager managerFunc) error {
	x.quorum, x.prefix = x.server.Quorum, prefix
	_, x.cluster = clients[0].(*redis.ClusterClient)
	x.slots = x.cluster && x.server.Failover == nil
	reached := 0
	for i, client := range clients {
		name, nodes := fmt.Sprintf("server %d", i+1), x.server.Nodes
		if x.quorum {
			nodes = nodes[i : i+1]
		}
		if len(nodes) == 1 {
			name = nodes[0].Addr
		}
		mistakes, hopeless := x.server.Mistakes(ctx, nodes, 1, connect.ProbeWithin)
		for _, m := range mistakes {
			x.add(m.Addr, "connection", bad, "it %s", m.Text)
		}
		var err error
		if !hopeless {
			if x.followsChecklist() && x.server.Failover != nil {
				x.sentinels, x.watched = x.readSentinels(ctx)
			}
			first := len(x.findings)
			err = eachMaster(ctx, client, func(ctx context.Context, node *redis.Client, scratch string) error {
				return trial{x, x.server.AddressOf(ctx, node), client, node, scratch}.run(ctx)
			})
			slices.SortStableFunc(x.findings[first:], func(f, g finding) int { return strings.Compare(f.Server, g.Server) })
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			x.add(name, "connection", bad, "%v", err)
		}
		if err == nil && !hopeless {
			reached++
		}
	}
	x.clocks()
	x.compareWithChecklist()
	x.quorumGuard(reached)
	if reached > len(clients)/2 {
		x.handover(ctx, newManager)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	report(p, x.findings)
	switch {
	case reached <= len(clients)/2:
		return &exit.Error{Code: exit.Unreachable}
	case slices.ContainsFunc(x.findings, func(f finding) bool { return f.Level == bad }):
		return &exit.Error{Code: exit.Unhealthy}
	}
	return nil
}

func report(p *output.Printer, findings []finding) {
	if p.JSON {
		for _, f := range findings {
			p.Print(p.Out, f)
		}
		return
	}
	table := output.NewTable("", "SERVER", "CHECK", "")
	for _, f := range findings {
		table.Row(string(f.Level), output.Shown(f.Server), f.Check, output.Printable(f.Text))
	}
	table.Print(p.Out)
}

// eachMaster calls look for the server, or for each master of a cluster that serves a slot, with a scratch key that is
// on that server. go-redis also lists masters without slots, such as a dead one that has been replaced.
func eachMaster(ctx context.Context, client redis.UniversalClient, look func(ctx context.Context, node *redis.Client, scratch string) error) error {
	ctx, cancel := context.WithTimeout(ctx, examineWithin)
	defer cancel()
	cluster, ok := client.(*redis.ClusterClient)
	if !ok {
		return look(ctx, client.(*redis.Client), scratchKey(""))
	}
	return cluster.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
		for n := range tagsForAllSlots {
			tag := strconv.Itoa(n + 1)                                                       // the library names a slot by the lowest positive number
			if master, err := cluster.MasterForKey(ctx, tag); err == nil && master == node { // answered from memory
				return look(ctx, node, scratchKey(tag))
			}
		}
		return nil
	})
}

// tagsForAllSlots is how many numbers, from 1 on, it takes until one has hashed to each slot.
const tagsForAllSlots = 109_758

func (x *Examination) add(server, check string, l level, format string, args ...any) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.findings = append(x.findings, finding{server, check, l, fmt.Sprintf(format, args...)})
}

// A trial examines one server, or one master of a cluster. Its keys expire within a minute.
type trial struct {
	*Examination
	name    string
	client  redis.UniversalClient
	node    *redis.Client // the client of this server alone
	scratch string        // a key on this server, with a hash tag
}

// scratchKey returns a new key with the given hash tag, or with a random one.
func scratchKey(tag string) string {
	return "redislock:doctor:{" + cmp.Or(tag, rand.Text()) + "}" + rand.Text()
}

// run fails only if the server cannot be reached.
func (t trial) run(ctx context.Context) error {
	if err := t.node.Ping(ctx).Err(); err != nil && (!connect.IsAnswer(err) || connect.RefusesLogin(err) || strings.Contains(err.Error(), "DB index")) {
		return err
	}
	t.roundTrip(ctx, t.name, t.node)
	text, err := t.node.Info(ctx).Result()
	info := fields(text)
	if err != nil {
		t.add(t.name, "information", warning, "INFO fails, so version, role, eviction and persistence are unknown: %v", err)
	} else {
		t.information(ctx, t.name, t.node, info)
	}
	if t.quorum {
		t.independence(ctx, info["run_id"])
	}
	t.events(ctx, t.name, t.node)
	t.rights(ctx)
	if t.takesWrites(ctx) {
		t.scripts(ctx)
		if !t.quorum {
			t.restartGuard(ctx, info)
		} else if t.MaxTTL > 0 {
			t.readUptime(ctx)
		}
	}
	if t.followsChecklist() && !t.quorum {
		t.readShard(ctx, info)
	}
	return nil
}

// takesWrites finds a server that answers, but grants no lock: a replica, or one that is full, cannot save, or has too
// few replicas. A missing permission is left to rights.
func (t trial) takesWrites(ctx context.Context) bool {
	err := t.client.Set(ctx, t.scratch, 0, time.Minute).Err()
	t.client.Del(ctx, t.scratch)
	switch {
	case !connect.IsAnswer(err) || connect.IsDenied(err):
		return true
	case t.quorum:
		t.add(t.name, "writes", bad, "it refuses every vote (%v), so the quorum survives one failure less", err)
	default:
		t.add(t.name, "writes", bad, "it refuses writes (%v), so no key can be locked", err)
	}
	return false
}

// independence finds two addresses of a quorum that lead to one server: by its run_id or, as INFO may be forbidden, by
// a key that was written through the other address. The nodes of a quorum are examined one after another.
func (t trial) independence(ctx context.Context, runID string) {
	other := t.runIDs[runID]
	if runID != "" && other == "" {
		t.runIDs[runID] = t.name
	}
	if other = cmp.Or(other, t.node.Get(ctx, t.marker).Val()); other != "" {
		t.add(t.name, "independence", bad, "it is the same server as %s, or its replica, so one failure can give a lock two holders: "+
			"use independent masters", other)
		return
	}
	t.node.Set(ctx, t.marker, t.name, time.Minute)
}

// roundTrip measures the round trip to the server and its clock offset. The fastest reply gives the best estimate.
func (x *Examination) roundTrip(ctx context.Context, name string, node *redis.Client) {
	shortest, offset := time.Duration(0), time.Duration(0)
	for range 10 {
		began := time.Now()
		at, err := node.Time(ctx).Result()
		took := time.Since(began)
		if err != nil {
			l := bad
			if connect.IsAnswer(err) {
				l = warning // locks call it only inside scripts
			}
			x.add(name, "round trip", l, "unknown, because TIME fails: %v", err)
			return
		}
		if shortest == 0 || took < shortest {
			shortest, offset = took, at.Sub(began.Add(took/2))
		}
	}
	l := good
	if shortest > 100*time.Millisecond {
		l = warning
	}
	x.add(name, "round trip", l, "%v; locking and unlocking a free key takes two", shortest.Round(10*time.Microsecond))
	l = good
	if offset.Abs() > time.Second {
		l = warning // locks do not depend on it, but timestamps that people compare do
	}
	x.add(name, "clock", l, "differs from this machine's by %v (±%v)", offset.Round(time.Millisecond), (shortest / 2).Round(10*time.Microsecond))
	x.mu.Lock()
	defer x.mu.Unlock()
	x.offsets = append(x.offsets, offset)
}

// clocks compares the clocks of a quorum's nodes, because a fencing token may come from any of them.
func (x *Examination) clocks() {
	if !x.quorum || len(x.offsets) < 2 {
		return
	}
	if apart := slices.Max(x.offsets) - slices.Min(x.offsets); apart > time.Second {
		x.add("all", "clocks", warning, "they differ by %v: fencing tokens may fall after a node has lost its keys. Synchronize them with NTP", apart.Round(time.Millisecond))
	}
}

// fields parses the reply to INFO.
func fields(text string) map[string]string {
	all := make(map[string]string)
	for lines := bufio.NewScanner(strings.NewReader(text)); lines.Scan(); {
		if name, value, ok := strings.Cut(lines.Text(), ":"); ok {
			all[name] = value
		}
	}
	return all
}

func (x *Examination) information(ctx context.Context, name string, node *redis.Client, info map[string]string) {
	version, product, needed := info["redis_version"], "Redis", "6.0"
	if v := info["valkey_version"]; v != "" {
		version, product = v, "Valkey" // which is compatible from its first version on
	}
	if x.cluster && x.queues() {
		needed = "7.0" // for sharded channels
	}
	switch {
	case info["kvrocks_version"] != "": // its redis_version is a constant
		x.add(name, "version", good, "Kvrocks %s", info["kvrocks_version"])
	case version == "":
		x.add(name, "version", warning, "INFO does not tell it; Redis %s or newer is needed", needed)
	case older(version, needed):
		x.add(name, "version", bad, "%s %s is too old: upgrade to %s or newer", product, version, needed)
	default:
		x.add(name, "version", good, "%s %s; %s or newer is needed", product, version, needed)
	}

	const oneMaster = "each master grants the same lock. Use a database with one master, or send all locks to the same one"
	switch role := info["role"]; {
	case role == "active-replica":
		x.add(name, "role", bad, "it is an active replica, one of several masters: %s", oneMaster)
	case isCRDT(ctx, node, info):
		x.add(name, "role", bad, "it is part of an Active-Active (CRDT) database: %s", oneMaster)
	case role == "":
		x.add(name, "role", warning, "INFO does not tell it: make sure that all locks go to one master")
	case role != "master":
		x.add(name, "role", bad, "it is a replica (%s): connect to the master", role)
	case info["connected_slaves"] == "":
		x.add(name, "role", good, "master")
	case info["connected_slaves"] != "0" && x.quorum:
		x.add(name, "role", warning, "master, with replicas (%s): one that takes over may have forgotten votes", info["connected_slaves"])
	case info["connected_slaves"] != "0":
		x.add(name, "role", good, "master, with replicas (%s): a failover may forget a lock, less often with the option WithReplicas. "+
			"That alone does not prevent two leaders in a partition: see %s", info["connected_slaves"], Checklist)
	default:
		x.add(name, "role", good, "master without replicas")
	}

	if info["kvrocks_version"] != "" {
		x.add(name, "persistence", good, "Kvrocks keeps all keys on disk, and evicts none. A power failure may forget locks, unless rocksdb.write_options.sync is yes")
		return
	}
	switch policy := info["maxmemory_policy"]; {
	case policy != "noeviction" && policy != "" && info["maxmemory"] == "0" && x.followsChecklist():
		x.add(name, "eviction", warning, "maxmemory-policy is %s, so a lock that is held may be evicted once maxmemory is set: set it to noeviction", policy)
	case policy == "noeviction" || info["maxmemory"] == "0":
		x.add(name, "eviction", good, "no key is evicted (maxmemory-policy %s, maxmemory %s)", policy, info["maxmemory"])
	case policy == "":
		x.add(name, "eviction", warning, "INFO does not tell the policy: make sure that no key is evicted")
	default:
		x.add(name, "eviction", bad, "maxmemory-policy %s may evict a lock that is held: set noeviction, or use a separate Redis for locks", policy)
	}
	x.persistence(ctx, name, node, info)
}

// isCRDT reports whether INFO has the section of an Active-Active database, which it may show only on request.
func isCRDT(ctx context.Context, node *redis.Client, info map[string]string) bool {
	return info["crdt_config_version"] != "" || fields(node.Info(ctx, "crdt").Val())["crdt_config_version"] != ""
}

func (x *Examination) persistence(ctx context.Context, name string, node *redis.Client, info map[string]string) {
	const remedy = "set appendonly yes and appendfsync always, or use WithRestartGuard in all services and --restart-guard with this command"
	flush := ". Only the restart guard covers FLUSHALL"
	if x.quorum {
		flush = "" // its guard covers only restarts
	}
	settings, err := node.ConfigGet(ctx, "appendfsync").Result()
	aof := info["aof_enabled"] == "1"
	switch {
	case aof && err == nil && settings["appendfsync"] == "always":
		x.add(name, "persistence", good, "a restart forgets no lock (appendonly yes, appendfsync always)%s", flush)
	case x.MaxTTL > 0:
		x.add(name, "persistence", good, "a restart may forget locks, which the restart guard covers if every program has it")
	case x.quorum:
		x.add(name, "persistence", warning, "a restart may forget votes, and a second holder get a majority: %s", remedy)
	case aof:
		x.add(name, "persistence", good, "a restart may forget the latest locks (appendonly yes): %s%s", remedy, flush)
	default:
		x.add(name, "persistence", warning, "a restart may forget locks that are held: %s%s", remedy, flush)
	}
}

// older reports whether the first version is older than the second, by as many numbers as both have.
func older(version, than string) bool {
	v, w := strings.Split(version, "."), strings.Split(than, ".")
	for i := range min(len(v), len(w)) {
		a, _ := strconv.Atoi(v[i])
		b, _ := strconv.Atoi(w[i])
		if a != b {
			return a < b
		}
	}
	return false
}

// events never finds a problem, because locks work without keyspace events.
func (x *Examination) events(ctx context.Context, name string, node *redis.Client) {
	const check, setting, needed = "keyspace events", "notify-keyspace-events", "Kgxe"
	without := "Without events, this library's releases are still handed over at once, but a waiter notices another program's " +
		"release or a deleted lock only when it checks: once a second, and behind another program's holder at first every 100 ms"
	if x.Poll.On() {
		without = "Without events, a waiter notices another process's release only at its next try"
	}
	settings, err := node.ConfigGet(ctx, setting).Result()
	have, known := settings[setting]
	missing := ""
	for _, f := range needed { // A includes all of these but K
		if !strings.ContainsRune(have, f) && (f == 'K' || !strings.Contains(have, "A")) {
			missing += string(f)
		}
	}
	const whether = "Events can harm other applications: see https://github.com/redislock/redislock/blob/main/docs/redis.md#keyspace-events " +
		"for who should turn them on, and who should not"
	turnOn := fmt.Sprintf("%s. If you should, run CONFIG SET %s %s, and put that value into the server's or the provider's settings", whether, setting, have+missing)
	switch {
	case err != nil:
		x.add(name, check, warning, "unknown, because CONFIG GET fails (%v). %s. %s. If you should, add %s to %s in the server's or the provider's settings",
			err, without, whether, needed, setting)
	case !known:
		x.add(name, check, good, "the server has no setting %s. %s", setting, without)
	case missing == "":
		x.add(name, check, good, "%s is %q", setting, have)
	case have == "":
		x.add(name, check, good, "off. %s. %s", without, turnOn)
	default:
		x.add(name, check, good, "%s is %q and lacks %q. %s. %s. Another application that listens may then hear more events",
			setting, have, missing, without, turnOn)
	}
}
