package remedies

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/test/checklist"
)

// The values that the checklist for production gives to programs.
const (
	checklistTTL  = 30 * time.Second
	confirmations = 1
	confirmWithin = 500 * time.Millisecond
)

var (
	// The checklist without and with replicas.
	alone      = setup{checklist: true, options: onlyGuard.options, ttl: checklistTTL}
	replicated = withTTL(checklistTTL)

	// What is left of the latter without some of its parts.
	noGuard       = setup{checklist: true, options: confirmed.options, ttl: checklistTTL}
	noMinReplicas = replicated.without("min-replicas-to-write", "min-replicas-max-lag")
	noWait        = alone
	noOptions     = setup{checklist: true, ttl: checklistTTL}
	onlyGuard     = setup{options: []redislock.Option{redislock.WithRestartGuard(checklistTTL)}, ttl: checklistTTL}
)

func withTTL(ttl time.Duration) setup {
	return setup{checklist: true, options: []redislock.Option{redislock.WithRestartGuard(ttl), replicas}, ttl: ttl}
}

func readChecklist(t *testing.T) checklist.Checklist {
	lines, err := checklist.Read("../../docs/redis.md")
	require.NoError(t, err)
	return lines
}

func TestChecklistHasTheStagedValues(t *testing.T) {
	_, section, _ := strings.Cut(read(t, "redis.md"), "\n## Checklist for production\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, text := range []string{
		fmt.Sprintf("const ttl = %d * time.Second", checklistTTL/time.Second),
		"WithRestartGuard(ttl)",
		fmt.Sprintf("WithReplicas(%d, %d*time.Millisecond)", confirmations, confirmWithin.Milliseconds()),
		fmt.Sprintf("doctor --restart-guard %v --replicas %d ", checklistTTL, confirmations),
	} {
		require.Contains(t, section, text)
	}
	lines, timeout := readChecklist(t), fmt.Sprint(downAfter.Milliseconds())
	require.Equal(t, timeout, lines.SentinelConf["down-after-milliseconds"])
	require.Equal(t, timeout, lines.Cluster["cluster-node-timeout"])
}

// masterDies just before a renewal. The harm is that a program that follows the failover loses its lock.
var masterDies fault = func(t *testing.T, s *site) bool {
	l := take(t, s.rival, key, s.ttl, renewed)
	end := l.ValidUntil()
	time.Sleep(time.Until(end) - s.ttl*7/10) // a renewal is due when two thirds are left
	s.master.Kill()
	time.Sleep(time.Until(end))
	return !held(l)
}

// forceSentinel runs SENTINEL FAILOVER, which a Sentinel refuses until it has heard from a replica.
func forceSentinel(t *testing.T, watcher *redisserver.Server) {
	client := clientOf(t, watcher.Addr)
	await(t, "the Sentinel begins a failover", func() bool {
		return client.Do(ctx, "sentinel", "failover", redisserver.MasterName).Err() == nil
	})
}

const defaultSyncDelay = 5

// plannedFailover runs a plain SENTINEL FAILOVER while the old master takes writes, so that the other replica gets ahead
// of the new master and needs a full copy. The harm is that the new master refuses writes for Redis's default delay or more.
func plannedFailover(c setup) stage {
	return func(t *testing.T) bool {
		servers := startSentinels(t, 1, c.settings(t, readChecklist(t).Sentinel))
		monitor(t, servers, servers.Master.Addr)
		old, heirs := servers.Node(servers.Master), []*redis.Client{servers.Node(servers.Replicas[0]), servers.Node(servers.Replicas[1])}
		forceSentinel(t, servers.Sentinels.Sentinels[0])
		began := time.Now()
		await(t, "the new master takes writes", func() bool {
			old.Incr(ctx, key) // until it is demoted
			return slices.ContainsFunc(heirs, func(heir *redis.Client) bool { return heir.Incr(ctx, key).Err() == nil })
		})
		return time.Since(began) >= defaultSyncDelay*time.Second
	}
}
