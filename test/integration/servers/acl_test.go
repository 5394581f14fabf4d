package servers

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// documentedRules returns the rules that users copy from the page, where they follow that text.
func documentedRules(t *testing.T, after string) []string {
	text, err := os.ReadFile("../../../docs/redis.md")
	require.NoError(t, err)
	_, line, _ := strings.Cut(string(text), after)
	line, _, found := strings.Cut(line, "`")
	require.True(t, found)
	return strings.Fields(strings.ReplaceAll(line, `\|`, "|"))
}

// Each right of that line is used, and none is missing.
func TestEachDocumentedPermissionIsNeeded(t *testing.T) {
	harness.Parallel(t)
	rules := documentedRules(t, "ACL SETUSER locker on >secret ")
	require.Equal(t, append([]string{"resetchannels"}, harness.ACLRules...), rules)
	server := redistest.Start(t)
	admin := server.Client(nil)
	client := harness.ACLClient(t, server, rules)
	m, m2 := harness.NewManager(t, client, redislock.WithPrefix("app:")), harness.NewManager(t, client, redislock.WithPrefix("app:"))
	require.NoError(t, admin.ConfigResetStat(ctx).Err())

	holder := harness.Acquire(t, m, "key", time.Minute)
	require.NoError(t, admin.Do(ctx, "zadd", "redislock:queue:{app:key}", 1, "a-manager-that-died:60000:1:1x1:value").Err())
	next := m2.Lock(ctx, "key", 2*time.Second)
	harness.AwaitWaiters(t, admin, "app:key", 2)
	behind := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "app:key", 3)
	require.NoError(t, holder.Extend(ctx, 2*time.Minute))
	harness.Eventually(t, "subscribed to the key", func() bool { return inside.Of(m2).Watches("app:key") })
	require.NoError(t, holder.Unlock())
	require.NoError(t, harness.Soon(t, next).Err) // and is not released: those behind look
	leaves := m2.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "app:key", 2)
	require.NoError(t, leaves.Unlock())
	harness.Serve(t, behind)

	reader := harness.AcquireRead(t, m, "key", time.Minute)
	writer := m2.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "app:key", 1)
	lateReader := m.RLock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "app:key", 2)
	require.NoError(t, reader.Unlock())
	harness.Serve(t, writer)
	harness.Serve(t, lateReader)

	unused := func() (unused []string) {
		stats := admin.Info(ctx, "commandstats").Val()
		for _, rule := range rules {
			name, ok := strings.CutPrefix(rule, "+")
			container, _, _ := strings.Cut(name, "|") // by which Redis 6.2 counts
			if ok && !strings.Contains(stats, "cmdstat_"+name+":") && !strings.Contains(stats, "cmdstat_"+container+":") {
				unused = append(unused, name)
			}
		}
		return unused
	}
	for end := time.Now().Add(harness.Patience); len(unused()) > 0; {
		require.True(t, time.Now().Before(end), "never used: %v", unused())
		harness.AllAtOnce(t, m, 20, func(i int) string { return fmt.Sprint("key", i) })
	}
	require.Empty(t, aclDenials(t, admin, "config"))
}

// A test reaches only some paths of the scripts. So their texts are read: each command is in the line that users copy,
// or is for a feature of which the page says that it needs more.
func TestNoScriptNeedsAnUndocumentedPermission(t *testing.T) {
	further := map[string][]string{
		"break.lua": {"+hget"}, "describe.lua": {"+hget", "+hset"}, "erase.lua": {"+hget"}, "inspect.lua": {"+hgetall", "+zrangebyscore"},
		"leader.lua": {"+hmget"}, "proclaim.lua": {"+hget", "+hset", "+hexists"}, "ring.lua": {"+hgetall"}, "vote.lua": {"+info"}, "history.lua": {"+info"},
		"limit.lua": {"+persist"}, "sharing.lua": {"+zrangebyscore", "+info"},
		"grant.lua": {"+info"}, // only for a holder with the restart guard
	}
	page, err := os.ReadFile("../../../docs/redis.md")
	require.NoError(t, err)
	scripts, err := filepath.Glob("../../../internal/protocol/lua/*.lua")
	require.NoError(t, err)
	require.NotEmpty(t, scripts)
	for _, script := range scripts {
		text, err := os.ReadFile(script)
		require.NoError(t, err)
		name := filepath.Base(script)
		for _, call := range regexp.MustCompile(`(?:call|ask)\('([A-Z]+)'`).FindAllSubmatch(text, -1) {
			right := "+" + strings.Replace(strings.ToLower(string(call[1])), "pubsub", "pubsub|numsub", 1)
			require.Contains(t, slices.Concat(harness.ACLRules, further[name]), right, name)
			require.Regexp(t, regexp.QuoteMeta(right)+`\b`, string(page), name)
		}
	}
}

func TestACLUserInAnotherDatabase(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	harness.ACLClient(t, server, append([]string{"+select"}, harness.ACLRules...))
	client := server.Client(func(o *redis.Options) { o.Username, o.Password, o.DB = "locker", "secret", 3 })
	m := harness.NewManager(t, client, redislock.WithPrefix("app:"))
	holder := harness.Acquire(t, m, "key", time.Minute)
	next := m.Lock(ctx, "key", time.Minute)
	require.NoError(t, holder.Unlock())
	harness.Serve(t, next)
	require.Empty(t, aclDenials(t, server.Client(nil), "config"))
}

func TestMinimalACLUser(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	client := harness.ACLClient(t, server, harness.ACLRules)
	var log harness.LogBuffer
	m := harness.NewManager(t, client, redislock.WithPrefix("app:"), redislock.WithLogger(log.Logger()))
	m2 := harness.NewManager(t, client, redislock.WithPrefix("app:"))
	admin := server.Client(nil)

	holder := harness.Acquire(t, m, "key", time.Minute, redislock.WithAutoRenew(time.Hour))
	next := m2.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "app:key", 1)
	again := m.Lock(ctx, "key", time.Minute)
	harness.AwaitWaiters(t, admin, "app:key", 2)
	harness.Eventually(t, "subscribed to the key", func() bool { return inside.Of(m).Watches("app:key") })
	require.NoError(t, holder.Extend(ctx, 2*time.Minute))
	require.NoError(t, holder.Unlock())
	harness.Serve(t, next)
	harness.Serve(t, again)
	harness.Eventually(t, "released in company", func() bool {
		harness.AllAtOnce(t, m, 20, func(i int) string { return fmt.Sprint("key", i) })
		return strings.Contains(admin.Info(ctx, "commandstats").Val(), "cmdstat_mget:")
	})
	harness.RequireClean(t, admin)
	require.Empty(t, aclDenials(t, admin, "config"))

	// CONFIG was refused, and that was said once.
	refusals := func() int { return strings.Count(log.String(), "keyspace events may be off") }
	harness.Eventually(t, "the refusal is logged", func() bool { return refusals() > 0 })
	require.Equal(t, 1, refusals(), log.String())
	require.NotContains(t, log.String(), holder.Value())

	_, err := redislock.NewLockManager(client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	require.Error(t, err)
	require.Contains(t, err.Error(), "CONFIG GET notify-keyspace-events")
}

// aclDenials returns what Redis refused, but for what is expected.
func aclDenials(t *testing.T, admin *redis.Client, expected string) (denied []string) {
	t.Helper()
	entries, err := admin.ACLLog(ctx, 100).Result()
	require.NoError(t, err)
	// What the client asks for itself, and can do without, is not the library's.
	own := []string{expected, "client", "hello", "cluster|shards"}
	if admin.Eval(ctx, "return redis.acl_check_cmd ~= nil", nil).Err() != nil {
		own = append(own, "info") // before Redis 7.0 a script finds out by trying
	}
	for _, e := range entries {
		if !slices.ContainsFunc(own, func(object string) bool { return strings.HasPrefix(e.Object, object) }) {
			denied = append(denied, e.Reason+" "+e.Object)
		}
	}
	return denied
}

func TestDocumentedACLAllowsFullInspection(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	m := harness.NewManager(t, harness.ACLClient(t, server, harness.ACLRules), redislock.WithPrefix("app:"))
	note := map[string]string{"job": "42"}
	harness.Acquire(t, m, "noted", time.Hour, redislock.WithNote(note))
	harness.AcquireRead(t, m, "read", time.Hour, redislock.WithNote(note))
	harness.Acquire(t, m, "plain", time.Hour)
	for range 150 {
		m.Lock(ctx, "plain", time.Hour)
	}
	for key, want := range map[string]map[string]string{"noted": note, "read": note, "plain": nil} {
		var info redislock.Info
		harness.Eventually(t, key+" is described", func() bool {
			info, _ = m.Inspect(ctx, key)
			return len(info.Holders) == 1 && !info.Holders[0].Since.IsZero() && (key != "plain" || info.QueueLen == 150)
		})
		require.Equal(t, want, info.Holders[0].Note)
	}
}

func TestDocumentedACLAllowsBreakingLocks(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	all := harness.ManagersOf(t, harness.ACLClient(t, server, harness.ACLRules), 2, redislock.WithPrefix("app:"))
	holder, other := all[0], all[1]
	for name, take := range map[string]func(key string, l *redislock.Lock) error{
		"break":   func(key string, l *redislock.Lock) error { return other.Break(ctx, key, harness.ManagerID(l)) },
		"release": func(key string, l *redislock.Lock) error { return other.ReleaseValue(ctx, key, l.Value()) },
		"steal": func(key string, l *redislock.Lock) error {
			_, err := other.TryLock(ctx, key, time.Hour, redislock.WithSteal(harness.ManagerID(l)))
			return err
		},
	} {
		l := harness.Acquire(t, holder, name, time.Hour)
		require.NoError(t, take(name, l), name)
		harness.AwaitDone(t, l)
	}
	require.Empty(t, aclDenials(t, server.Client(nil), "config"))
}

// G17 does not depend on the leader's record, which this user may not write.
func TestDocumentedACLGivesABrokenLeaderItsGracePeriod(t *testing.T) {
	harness.Parallel(t)
	server := redistest.Start(t)
	var log harness.LogBuffer
	client := harness.ACLClient(t, server, harness.ACLRules)
	leader := harness.NewManager(t, client, redislock.WithPrefix("app:"))
	operator := harness.NewManager(t, client, redislock.WithPrefix("app:"), redislock.WithLogger(log.Logger()))

	leading, stop := context.WithCancel(ctx)
	defer stop()
	err := leader.Lead(leading, "key", time.Hour, func(term context.Context) error {
		defer stop()
		require.NoError(t, operator.Break(ctx, "key", harness.ManagerID(redislock.FromContext(term))))
		return nil
	})
	if err != nil { // it has heard of the break
		require.ErrorIs(t, err, context.Canceled)
	}
	harness.Eventually(t, "the break is logged", func() bool { return strings.Contains(log.String(), "lock broken") })
	require.Contains(t, log.String(), "grace=5s")
}
