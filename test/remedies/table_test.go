package remedies

import (
	"flag"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

var staging = flag.Bool("stage", false, "stage the faults on real servers, which takes minutes")

func TestMain(m *testing.M) { harness.Main(m) }

// A stage starts servers, lets a fault happen, and reports whether it did harm.
type stage func(*testing.T) (harm bool)

// A row shows that a piece of advice helps against a fault.
type row struct {
	name string
	advice
	without, with stage
}

var (
	guard    = redislock.WithRestartGuard(ttl)
	replicas = redislock.WithReplicas(confirmations, confirmWithin)

	defaults  = setup{}
	guarded   = setup{options: []redislock.Option{guard}}
	confirmed = setup{options: []redislock.Option{replicas}}
	evicting  = setup{redis: settings{"maxmemory-policy": "volatile-ttl"}}
	keeping   = setup{redis: settings{"maxmemory-policy": "noeviction"}}
	snapshots = setup{redis: settings{"save": "3600 1 300 100 60 10000", "appendfsync": "always"}}
	appending = setup{redis: settings{"appendonly": "yes", "appendfsync": "always"}}
)

// compare returns the row in which a fault hits a topology with two setups.
func compare(name string, a advice, f fault, start topology, without, with setup) row {
	return row{name, a, f.on(start, without), f.on(start, with)}
}

func table() []row {
	renewing := []redislock.LockOption{renewed}
	closing := rollingRestart{ttl: time.Minute, lock: renewing}
	closingGuarded := rollingRestart{options: guarded.options, ttl: ttl, lock: renewing}
	vanishing := rollingRestart{ttl: 45 * time.Second, lock: renewing, vanish: true}
	vanishingUnrenewed := rollingRestart{ttl: time.Hour, vanish: true}
	restSuffices := says("failover.md", "the rest of the checklist still covers a crash, a failover and a partition")
	waitToForce := says("failover.md", "only if none has happened 10 s after the cut. Do not wait longer: "+
		"from 15 s on, renewed locks can be lost. If Sentinel refuses the command, repeat it")
	brief := withTTL(ttl)
	secondManager := says("failover.md", "give short locks a second manager, with its own client, the same `WithReplicas`, and a `maxTTL` of 3 s")
	advised := mix{replicated, shortTTL, otherKey}
	const wait = 3 * time.Second

	return []row{
		compare("one server, crash", checklistFor("one server"), crash, oneServer, defaults, alone),
		compare("Sentinel, crash", checklistFor("Sentinel"), crash, sentinel, defaults, replicated),
		compare("Sentinel, failover", checklistFor("Sentinel"), lostExtension, sentinel, noGuard, replicated),
		compare("Sentinel, partition", checklistFor("Sentinel"), partition, sentinel, noMinReplicas, replicated),
		compare("Sentinel, freeze", checklistFor("Sentinel"), freeze, sentinel, defaults, replicated),
		compare("Sentinel, waking cut off", checklistFor("Sentinel"), wakesCutOff, sentinel, noWait, replicated),
		compare("cluster, crash", checklistFor("Cluster"), crash, cluster, defaults, replicated),
		compare("cluster, failover", checklistFor("Cluster"), lostExtension, cluster, noGuard, replicated),
		compare("cluster, partition", checklistFor("Cluster"), partition, cluster, noGuard, replicated),
		compare("cluster, freeze", checklistFor("Cluster"), freeze, cluster, defaults, replicated),
		compare("cluster, waking cut off", checklistFor("Cluster"), wakesCutOff, cluster, noWait, replicated),
		compare("cluster, waking with a replica", checklistFor("Cluster"),
			wakesWithAReplica(false), cluster, brief.without("cluster-allow-replica-migration"), brief),
		compare("quorum, crash in a partition", checklistFor("a quorum"), crash, quorum, defaults, alone),
		{"Sentinel, TTL", checklistFor("Sentinel"), masterDies.on(sentinel, withTTL(short)), inTime(masterDies.on(sentinel, replicated))},
		{"cluster, TTL", checklistFor("Cluster"), masterDies.on(cluster, withTTL(short)), inTime(masterDies.on(cluster, replicated))},
		{"Sentinel, planned failover", checklistFor("Sentinel"), plannedFailover(replicated.without("repl-diskless-sync-delay")), inTime(plannedFailover(replicated))},

		compare("Sentinel, no WAIT, crash", restSuffices, crash, sentinel, noOptions, noWait),
		compare("Sentinel, no WAIT, failover", restSuffices, lostAcquisition, sentinel, noOptions, noWait),
		compare("Sentinel, no WAIT, partition", restSuffices, partition, sentinel, onlyGuard, noWait),
		compare("cluster, no WAIT, crash", restSuffices, crash, cluster, noOptions, noWait),
		compare("cluster, no WAIT, failover", restSuffices, lostAcquisition, cluster, noOptions, noWait),
		compare("cluster, no WAIT, partition", restSuffices, partition, cluster, noOptions, noWait),

		{"paused holder", limit("the holder is paused", "only fencing"),
			lostUpdate(oneServer, paused, unfenced), lostUpdate(oneServer, paused, fenced)},
		compare("lost acquisition, guard", limit("a failover loses", "`WithRestartGuard`"), lostAcquisition, sentinel, defaults, guarded),
		compare("lost acquisition, replicas", limit("a failover loses", "`WithReplicas`, but not for extensions"),
			lostAcquisition, sentinel, defaults, confirmed),
		compare("old master", limit("the old master", "the checklist"), partition, sentinel, noGuard, replicated),
		compare("flush", limit("`FLUSHALL`", "`WithRestartGuard`"), flush, oneServer, appending, guarded),
		compare("restart, guard", limit("a restart", "`WithRestartGuard`"), crash, oneServer, snapshots, guarded),
		compare("restart, append-only file", limit("a restart", appendOnly), crash, oneServer, snapshots, appending),
		compare("eviction", limit("eviction", "`noeviction`"), memoryFills, oneServer, evicting, keeping),
		{"deleted key", limit("`DEL`", "only fencing"), lostUpdate(oneServer, deleted, unfenced), lostUpdate(oneServer, deleted, fenced)},
		{"clock ahead", limit("the server's clock", "synchronized clocks"), newMasterIsAhead(ttl / 2), newMasterIsAhead(0)},
		{"delayed grant", limit("after a failover to a server", "synchronized clocks"), grantIsDelayed(time.Second), grantIsDelayed(0)},
		{"stale ASK", limit("a hash slot moves", "a pause between moves of one slot"), slotMovesTwice(false), slotMovesTwice(true)},
		compare("quorum restart, guard", limit("a quorum node restarts", "`WithRestartGuard`"), crash, quorum, snapshots, guarded),
		compare("quorum restart, append-only file", limit("a quorum node restarts", appendOnly), crash, quorum, snapshots, appending),
		{"quorum flush", limit("a quorum node is flushed", "only fencing"), lostUpdate(quorum, flushed, unfenced), lostUpdate(quorum, flushed, fenced)},
		{"copied database", limit("locks and their queues", "copy no keys that begin with `redislock:`"),
			databaseIsCopied(""), databaseIsCopied("redislock:")},
		{"selected database", limit("a `SELECT`", "never select on that client"), pipelineSelects(true), pipelineSelects(false)},
		{"equal values", limit("two locks use the same", "distinct values"), keyIsDeleted("a", "a"), keyIsDeleted("a", "b")},

		{"stale token", says("fencing.md", "unlock, and acquire the lock again"), outranked(renew), outranked(acquireAgain)},
		{"PostgreSQL, frozen holder", setting("PostgreSQL", pgIdle), frozenHolder(postgres, pgCheck), frozenHolder(postgres, pgCheck, pgIdle)},
		{"PostgreSQL, killed holder", setting("PostgreSQL", pgCheck), killedHolder(postgres, pgIdle), killedHolder(postgres, pgIdle, pgCheck)},
		{"PgBouncer, frozen holder", setting("PostgreSQL", pgIdle), frozenHolder(pgBouncer, pgCheck), frozenHolder(pgBouncer, pgCheck, pgIdle)},
		{"PgBouncer, killed holder", setting("PostgreSQL", pgCheck), killedHolder(pgBouncer, pgIdle), killedHolder(pgBouncer, pgIdle, pgCheck)},
		{"MariaDB, frozen holder", setting("MariaDB", mariaIdle), frozenHolder(mariaDB, mariaLimit), frozenHolder(mariaDB, mariaLimit, mariaIdle)},
		{"MariaDB, abandoned statement", setting("MariaDB", mariaLimit), abandonedStatement(mariaIdle), abandonedStatement(mariaIdle, mariaLimit)},
		{"MariaDB in place of MySQL, frozen holder", setting("MySQL", mySQLIdle), frozenHolder(mariaDB), frozenHolder(mariaDB, mySQLIdle)},
		{"readers", says("limits.md", "Allow `+info`"), readLockReturns(), readLockReturns("+info")},
		{"outage", says("failover.md", "a TTL of at least twice the outage"), failoverBeforeARenewal(outage * 5 / 4), inTime(failoverBeforeARenewal(2 * outage))},
		{"short locks, pause", secondManager, mix{replicated, checklistTTL, otherKey}.waitsLong, inTime(advised.waitsLong)},
		{"short locks, shared key", says("failover.md", "No program may use its keys with a longer TTL"),
			mix{replicated, shortTTL, key}.masterDies, advised.masterDies},
		{"short locks, partition", says("failover.md", "Keep the checklist's server settings"),
			mix{noMinReplicas, shortTTL, otherKey}.masterIsCutOff, advised.masterIsCutOff},
		compare("short locks, waking cut off", secondManager, wakesCutOff, sentinel,
			setup{checklist: true, options: []redislock.Option{redislock.WithRestartGuard(shortTTL)}, ttl: shortTTL}, withTTL(shortTTL)),
		{"slot moves back", says("failover.md", "wait `maxTTL` before you move the slot back"), slotMovesBack(0), slotMovesBack(ttl)},
		{"two cluster failovers", says("failover.md", "four times `cluster-node-timeout`"), failoversToOneNode(0), failoversToOneNode(4 * downAfter)},
		{"fresh replica", says("failover.md", "give the new master no fresh replica"),
			wakesWithAReplica(true).on(cluster, brief), wakesWithAReplica(false).on(cluster, brief)},
		{"forced failover, Sentinel", waitToForce, forcedAfter(0).on(sentinel, brief), forcedAfter(10*time.Second).on(sentinel, brief)},
		{"forced failover, cluster", waitToForce, forcedAfter(0).on(cluster, brief), forcedAfter(10*time.Second).on(cluster, brief)},
		{"quorum restart, delay", says("quorum.md", "Delay a node's start by the longest TTL"), crash.on(quorum, defaults), crashFor(ttl).on(quorum, defaults)},
		{"rolling restart", says("quorum.md", "| default | 3 s"), closing.waiting(0), inTime(closing.waiting(wait))},
		{"rolling restart, guard", says("quorum.md", "the default + `maxTTL` + 2 s"),
			closingGuarded.waiting(wait), inTime(closingGuarded.waiting(wait + ttl + 2*time.Second))},
		{"rolling restart, vanishing", says("quorum.md", "add a third of the TTL"), vanishing.waiting(wait), inTime(vanishing.waiting(wait + vanishing.ttl/3))},
		{"rolling restart, vanishing, no renewal", says("quorum.md", "add 25 s if locks are not renewed"),
			vanishingUnrenewed.waiting(wait), inTime(vanishingUnrenewed.waiting(wait + 25*time.Second))},
	}
}

const appendOnly = "`appendonly yes` with `appendfsync always`"

// attempts is how often a fault may fail to do harm. On a busy machine, a lease can end before the second holder comes.
const attempts = 5

// inTime is for a remedy that gives a manager time to keep its lock, which a process that stands still cannot use. The
// stage is then repeated. No other remedy gets a second attempt.
func inTime(s stage) stage {
	return func(t *testing.T) bool {
		for range attempts {
			before := harness.Standstills.Load()
			if harm := s(t); !harm || harness.Standstills.Load() == before {
				return harm
			}
			t.Log("harm, but the process has stood still")
		}
		return true
	}
}

func TestRemedies(t *testing.T) {
	if !*staging {
		t.Skip("takes minutes: run make remedies")
	}
	for _, r := range table() {
		t.Run(r.name+"/with", func(t *testing.T) {
			harness.Parallel(t)
			if r.with(t) {
				t.Error("the remedy does not help")
			}
		})
		t.Run(r.name+"/without", func(t *testing.T) {
			harness.Parallel(t)
			for range attempts {
				if r.without(t) {
					return
				}
				t.Log("no harm in this attempt")
			}
			t.Error("the fault does no harm, so the row shows nothing")
		})
	}
}
