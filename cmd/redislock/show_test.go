//go:build unix

package main

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/ui/survey"
	"github.com/stretchr/testify/require"
)

func TestHolderAndWaitersAreShown(t *testing.T) {
	s, _, client := serve(t)
	m, err := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	require.NoError(t, err)
	defer m.Close()

	watch := s.start(t, "--json", "watch", "--every", "10ms", "order:42")
	var seen survey.State
	next := func() survey.State {
		seen = survey.State{}
		require.NoError(t, json.Unmarshal([]byte(watch.line()), &seen))
		return seen
	}
	require.True(t, next().Free)

	lock, err := m.Acquire(t.Context(), "order:42", time.Minute, redislock.WithNote(map[string]string{"job": "a\x1b[2Jb"}))
	require.NoError(t, err)
	require.Equal(t, "billing", next().Holders[0].Owner)
	waiter := m.Lock(t.Context(), "order:42", time.Minute)
	require.Equal(t, 1, next().Waiting)
	require.Equal(t, "billing", seen.Queue[0].Owner)
	require.Nil(t, seen.Queue[0].Left)

	text := s.output(t, 0, "inspect", "order:42")
	require.Contains(t, text, "order:42: held, exclusive; 1 waiting")
	require.Contains(t, text, `job="a\x1b[2Jb"`, "what others have written does nothing to the terminal")
	require.NotContains(t, text+s.output(t, 0, "--json", "inspect", "order:42"), lock.Value())

	require.NoError(t, client.Set(t.Context(), "other", "x", 0).Err())
	require.Contains(t, s.output(t, 0, "inspect", "other"), "(another program)")
	require.Contains(t, s.output(t, 0, "inspect", "nobody's"), "free; 0 waiting")

	lines := strings.Split(s.output(t, 0, "ls"), "\n")
	require.Len(t, lines, 3)
	require.Regexp(t, `^order:42 +exclusive +billing .* 1 +\d+s$`, lines[1])
	require.Empty(t, s.output(t, 0, "--json", "ls", "order:7*"))
	var listed survey.State
	require.NoError(t, json.Unmarshal([]byte(s.output(t, 0, "--json", "ls", "order:4*")), &listed))
	require.Equal(t, "order:42", listed.Key)
	require.InDelta(t, 50, *listed.Holders[0].Left, 10)

	require.NoError(t, lock.Unlock())
	require.True(t, waiter.Wait().OK())
	require.Zero(t, next().Waiting)
	require.NoError(t, waiter.Unlock())
	watch.signal(syscall.SIGINT)
	require.Equal(t, codeSignal+int(syscall.SIGINT), watch.code())
}

// findings runs doctor, and returns what it says, by check.
func findings(t *testing.T, s site, code int, args ...string) map[string]finding {
	t.Helper()
	all := make(map[string]finding)
	for line := range strings.Lines(s.output(t, code, append([]string{"--json", "doctor"}, args...)...)) {
		var f finding
		require.NoError(t, json.Unmarshal([]byte(line), &f))
		if before, ok := all[f.Check]; !ok || before.Level == good {
			all[f.Check] = f
		}
	}
	return all
}

func TestDoctorFindsNothingWrongWithAGoodServer(t *testing.T) {
	s, _, client := serve(t, "--appendonly", "yes", "--appendfsync", "always", "--notify-keyspace-events", "KA")
	all := findings(t, s, 0)
	require.Len(t, all, 13)
	for _, f := range all {
		require.Equal(t, good, f.Level, "%+v", f)
	}
	for _, key := range client.Keys(t.Context(), "*").Val() {
		require.Regexp(t, `^redislock:(fence$|manager:)`, key, "it leaves nothing else")
	}
	require.Contains(t, s.output(t, 0, "doctor"), "ok")
}

func TestDoctorReportsProblems(t *testing.T) {
	s, server, client := serve(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
	all := findings(t, s, codeUnhealthy)
	require.Equal(t, bad, all["eviction"].Level)
	require.Equal(t, warning, all["persistence"].Level)
	require.Contains(t, all["keyspace events"].Text, "notify-keyspace-events Kgxe")
	require.Empty(t, client.ConfigGet(t.Context(), "notify-keyspace-events").Val()["notify-keyspace-events"], "it changes nothing")

	acl := func(rules ...any) {
		require.NoError(t, client.Do(t.Context(), append([]any{"ACL", "SETUSER", "valkey", "reset", "on", ">secret"}, rules...)...).Err())
	}
	s = site("redis://valkey:secret@" + server.Addr) // since Redis 7.2, a refusal has this name, and so the word "key"
	acl("~*", "&*", "+@all", "-zadd", "-evalsha", "-hset", "-info")
	all = findings(t, s, codeUnhealthy)
	require.Equal(t, "the user lacks +zadd +evalsha", all["rights"].Text)
	require.Equal(t, bad, all["handover"].Level)
	require.Contains(t, all["information"].Text, "NOPERM")
	acl("~app:*", "&*", "+@all")
	require.Equal(t, "the user lacks ~redislock:* ~x", findings(t, s, codeUnhealthy, "--key", "x")["rights"].Text)
	acl("~app:*", "~redislock:*", "&redislock:*", "+@all")
	require.Equal(t, good, findings(t, s, codeUnhealthy, "--key", "app:x")["handover"].Level)
}

func TestTopologies(t *testing.T) {
	t.Parallel()
	s := nowhere(t) // which --url overrides
	check := func(t *testing.T, role string, args ...string) {
		t.Helper()
		require.Equal(t, "7\n", s.output(t, 0, append(args, "run", "key", "--", "echo", "7")...))
		require.Contains(t, s.output(t, 0, append(args, "inspect", "key")...), "free")
		require.Empty(t, s.output(t, 0, append(args, "--json", "ls")...))
		all := findings(t, s, 0, args...)
		require.Equal(t, good, all["handover"].Level, "%+v", all)
		require.Contains(t, all["role"].Text, role)
		require.Contains(t, all["role"].Server, "127.0.0.1:")
	}
	t.Run("quorum", func(t *testing.T) {
		t.Parallel()
		args := []string{"--quorum"}
		for range 3 {
			args = append(args, "--url", "redis://"+redistest.Start(t).Addr)
		}
		check(t, "without replicas", args...)
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		cluster := redistest.StartCluster(t, 3, 0)
		check(t, "without replicas", "--cluster", "--url", "redis://"+cluster.Addrs()[0], "--url", "redis://"+cluster.Addrs()[1])
	})
	t.Run("sentinel", func(t *testing.T) {
		t.Parallel()
		sentinels := redistest.StartPatientSentinels(t, 1, 1).Sentinels
		args := []string{"--sentinel", sentinels.Name, "--url", "redis://" + sentinels.Addrs()[0]}
		check(t, "replicas (1)", args...)
		check(t, "replicas (1)", append(args, "--failover-cluster")...)
	})
}

type countingWriter int

func (w *countingWriter) Write(b []byte) (int, error) {
	*w++
	return len(b), nil
}

func TestLongTableOutputIsBuffered(t *testing.T) {
	table := newTable("KEY", "HOLDER")
	for range 1000 {
		table.row("key", "holder")
	}
	var writes countingWriter
	table.print(&writes)
	require.Less(t, int(writes), 10)
}
