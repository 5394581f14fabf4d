package remedies

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/platform"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/checklist"
	"github.com/redislock/redislock/test/integration/harness"
)

// redistest tunes its servers for quick tests, which can hide a fault of servers as installed. This file undoes that.
//
// A few stages use the servers of redistest.Start or startServer as they are, without snapshots, and shorten
// repl-diskless-sync-delay. That cannot matter: they restart no server, and copy to a replica only before the fault.

type settings = checklist.Settings

// ownSettings are the only ones in which a server may differ from one as installed, besides those of its setup. They say
// where it is and what its role is, as in any installation.
var ownSettings = []string{
	"bind", "port", "unixsocket", "dir", "logfile",
	"replicaof", "cluster-enabled", "cluster-announce-ip", "cluster-announce-port", "cluster-announce-bus-port",
	"databases", // which newer servers set to 1 in a cluster
}

// failoverTimeout is the one setting in which Sentinels differ. Those that tie in an election, as they can on a busy
// machine, try again after twice that time, which as installed is six minutes. Meanwhile there is no second master, and so
// no second holder. But the rows that keep a lock through a failover say nothing about a tie.
const failoverTimeout = "3000"

// startPlain runs redis-server without the help of redisserver, so that it has nothing but an address and these lines.
func startPlain(t *testing.T, config string, args ...string) *redis.Client {
	redistest.NeedServer(t)
	dir, err := os.MkdirTemp("", "plain") // the path of t.TempDir can be too long for a socket
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	file, socket := filepath.Join(dir, "conf"), filepath.Join(dir, "socket")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "port 0\nunixsocket %q\n%s\n", socket, config), 0o600))
	cmd := exec.Command("redis-server", append([]string{file}, args...)...)
	cmd.Dir = dir
	platform.EndWithParent(cmd, syscall.SIGKILL)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	client := clientOf(t, socket)
	await(t, "the plain server answers", func() bool { return client.Ping(ctx).Err() == nil })
	return client
}

// installed returns the settings of a server as installed, and then changed.
func installed(t *testing.T, changes ...settings) settings {
	all := configuration(t, startPlain(t, ""))
	maps.DeleteFunc(all, func(name, _ string) bool {
		return slices.Contains(ownSettings, name) || strings.Contains(name, "slave") // the old name of another setting
	})
	for _, c := range changes {
		maps.Copy(all, c)
	}
	return all
}

func configuration(t *testing.T, server *redis.Client) settings {
	all, err := server.ConfigGet(ctx, "*").Result()
	require.NoError(t, err)
	return all
}

// lacking returns those of the wanted settings that have another value at present.
func lacking(present, wanted settings) settings {
	missing := maps.Clone(wanted)
	maps.DeleteFunc(missing, func(name, value string) bool { return present[name] == value })
	return missing
}

// reinstall gives servers the settings that they would have as installed, and then changed.
func reinstall(t *testing.T, servers []*redisserver.Server, changes ...settings) {
	wanted := installed(t, changes...)
	for _, server := range servers {
		configure(t, server, lacking(configuration(t, clientOf(t, server.Addr)), wanted))
	}
}

// startInstalled starts a server as installed, but for the changes.
func startInstalled(t *testing.T, changes settings) *redisserver.Server {
	server := startServer(t, redisserver.Options{Args: arguments(changes)})
	reinstall(t, []*redisserver.Server{server}, changes)
	return server
}

// startCluster starts a cluster as installed, but for the checklist's timeout and the changes.
func startCluster(t *testing.T, masters, replicas int, changes settings) *redistest.Cluster {
	c := redistest.StartCluster(t, masters, replicas)
	reinstall(t, c.Servers, settings{"cluster-node-timeout": fmt.Sprint(downAfter.Milliseconds())}, changes)
	return c
}

// startSentinels starts a master, two replicas and Sentinels as installed, but for the changes to the former. The
// Sentinels watch nothing yet.
func startSentinels(t *testing.T, sentinels int, changes settings) *redistest.Sentinels {
	s := redistest.StartSentinels(t, 2, sentinels)
	usual := pace(t, startPlain(t, "", "--sentinel"))
	for _, watcher := range s.Sentinels.Sentinels {
		do(t, watcher, "sentinel", "remove", s.Name)
		for name, value := range lacking(pace(t, s.Node(watcher)), usual) {
			do(t, watcher, "sentinel", "debug", name, value)
		}
	}
	reinstall(t, append([]*redisserver.Server{s.Master}, s.Replicas...), changes)
	return s
}

// pace returns the periods of a Sentinel, or none before Redis 7, where they are fixed.
func pace(t *testing.T, watcher *redis.Client) settings {
	reply, err := watcher.Do(ctx, "sentinel", "debug").Result()
	if err != nil {
		require.ErrorContains(t, err, "subcommand")
		return nil
	}
	periods := settings{}
	for name, value := range reply.(map[any]any) {
		periods[name.(string)] = fmt.Sprint(value)
	}
	return periods
}

// monitor has the Sentinels watch the master at that address, by the checklist's lines for sentinel.conf.
func monitor(t *testing.T, s *redistest.Sentinels, addr string) {
	host, port := hostAndPort(t, addr)
	watchers := s.Sentinels.Sentinels
	for _, watcher := range watchers {
		do(t, watcher, "sentinel", "monitor", s.Name, host, port, len(watchers)/2+1)
		for name, value := range readChecklist(t).SentinelConf {
			do(t, watcher, "sentinel", "set", s.Name, name, value)
		}
	}
	for _, watcher := range watchers {
		client := s.Node(watcher)
		await(t, "the Sentinel knows all others", func() bool {
			known := watched(t, client)
			return known["num-slaves"] == "2" && known["num-other-sentinels"] == fmt.Sprint(len(watchers)-1)
		})
	}
}

// watched returns what a Sentinel says of its master.
func watched(t *testing.T, watcher *redis.Client) settings {
	cmd := redis.NewMapStringStringCmd(ctx, "sentinel", "master", redisserver.MasterName)
	require.NoError(t, watcher.Process(ctx, cmd))
	return cmd.Val()
}

func TestSitesDifferFromInstalledServersOnlyByTheChecklist(t *testing.T) {
	if !*staging {
		t.Skip("starts the servers of the rows: run make remedies")
	}
	lines := readChecklist(t)
	for name, c := range map[string]struct {
		start topology
		setup setup
		lines settings
	}{
		"one server": {oneServer, alone, lines.Standalone},
		"quorum":     {quorum, alone, lines.Standalone},
		"Sentinel":   {sentinel, replicated, lines.Sentinel},
		"cluster":    {cluster, replicated, lines.Cluster},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			s, wanted := c.start(t, c.setup), installed(t, c.lines)
			require.NotEmpty(t, s.servers)
			for _, server := range s.servers {
				require.Empty(t, lacking(configuration(t, clientOf(t, server.Addr)), wanted), "a server lacks these values")
			}
			if s.sentinels != nil {
				requireSentinelsByChecklist(t, s)
			}
		})
	}
}

func requireSentinelsByChecklist(t *testing.T, s *site) {
	host, port := hostAndPort(t, s.front.Addr)
	config := fmt.Sprintf("sentinel monitor %s %s %s 2\n", redisserver.MasterName, host, port)
	for name, value := range readChecklist(t).SentinelConf {
		config += fmt.Sprintf("sentinel %s %s %s\n", name, redisserver.MasterName, value)
	}
	plain := startPlain(t, config, "--sentinel")
	wanted := watched(t, plain)
	wanted["failover-timeout"] = failoverTimeout
	observed := []string{"runid", "flags", "link-", "last-", "info-refresh", "role-reported", "num-"}
	maps.DeleteFunc(wanted, func(name, _ string) bool {
		return slices.ContainsFunc(observed, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	for _, watcher := range s.sentinels {
		client := clientOf(t, watcher.Addr)
		require.Empty(t, lacking(watched(t, client), wanted), "a Sentinel lacks these values")
		require.Equal(t, pace(t, plain), pace(t, client))
	}
}
