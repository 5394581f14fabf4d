package remedies

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The values of the checklist for production, besides downAfter.
const (
	checklistTTL  = 30 * time.Second
	confirmations = 1
	confirmWithin = 500 * time.Millisecond
	syncDelay     = 0 // in seconds, as on all servers of redistest's Sentinels
)

var (
	// The checklist without and with replicas.
	alone      = setup{keeping.redis, []redislock.Option{redislock.WithRestartGuard(checklistTTL)}, checklistTTL}
	replicated = withTTL(checklistTTL)

	// What is left of the latter without some of its parts.
	noGuard       = setup{replicated.redis, confirmed.options, checklistTTL}
	noMinReplicas = setup{keeping.redis, replicated.options, checklistTTL}
	noWait        = setup{replicated.redis, alone.options, checklistTTL}
	noOptions     = setup{replicated.redis, nil, checklistTTL}
)

func withTTL(ttl time.Duration) setup {
	return setup{
		map[string]string{"maxmemory-policy": "noeviction", "min-replicas-to-write": "1", "min-replicas-max-lag": "2"},
		[]redislock.Option{redislock.WithRestartGuard(ttl), replicas},
		ttl,
	}
}

func TestChecklistHasTheStagedValues(t *testing.T) {
	_, section, _ := strings.Cut(read(t, "redis.md"), "\n## Checklist for production\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, text := range []string{
		fmt.Sprintf("const ttl = %d * time.Second", checklistTTL/time.Second),
		"WithRestartGuard(ttl)",
		fmt.Sprintf("WithReplicas(%d, %d*time.Millisecond)", confirmations, confirmWithin.Milliseconds()),
		fmt.Sprintf("\nrepl-diskless-sync-delay %d\n", syncDelay),
		fmt.Sprintf("\nsentinel down-after-milliseconds main %d\n", downAfter.Milliseconds()),
		fmt.Sprintf("\ncluster-node-timeout %d\n", downAfter.Milliseconds()),
		fmt.Sprintf("doctor --restart-guard %v --replicas %d ", checklistTTL, confirmations),
	} {
		require.Contains(t, section, text)
	}
	for name, value := range replicated.redis {
		require.Contains(t, section, "\n"+name+" "+value+"\n")
	}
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

const defaultSyncDelay = 5

// plannedFailover runs a plain SENTINEL FAILOVER while the old master takes writes, so that the other replica gets ahead
// of the new master and needs a full copy. The harm is that the new master refuses writes for Redis's default delay or more.
func plannedFailover(delay int) stage {
	return func(t *testing.T) bool {
		servers := redistest.StartSentinels(t, 2, 1)
		var heirs []*redis.Client
		for _, replica := range servers.Replicas {
			configure(t, replica, replicated.redis)
			configure(t, replica, map[string]string{"repl-diskless-sync-delay": strconv.Itoa(delay)})
			heirs = append(heirs, servers.Node(replica))
		}
		watcher, old := servers.Sentinels.Sentinels[0], servers.Node(servers.Master)
		do(t, watcher, "sentinel", "set", servers.Name, "down-after-milliseconds", downAfter.Milliseconds(), "failover-timeout", 60_000)
		do(t, watcher, "sentinel", "failover", servers.Name)
		began := time.Now()
		await(t, "the new master takes writes", func() bool {
			old.Incr(ctx, key) // until it is demoted
			return slices.ContainsFunc(heirs, func(heir *redis.Client) bool { return heir.Incr(ctx, key).Err() == nil })
		})
		return time.Since(began) >= defaultSyncDelay*time.Second
	}
}
