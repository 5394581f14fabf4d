package remedies

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/test/integration/harness"
)

// startPair returns a master, and a replica whose clock is ahead by that much. It borrows the chaos run's clock.
func startPair(t *testing.T, ahead time.Duration) (master, replica *redisserver.Server) {
	if runtime.GOOS != "linux" {
		t.Skip("a server's clock is set with LD_PRELOAD")
	}
	dir := t.TempDir()
	library := filepath.Join(dir, "clock.so")
	output, err := exec.Command("cc", "-shared", "-fPIC", "-o", library, "../chaos/preload/clock.c").CombinedOutput()
	require.NoError(t, err, "%s", output)
	replica = startServer(t, redisserver.Options{Env: []string{"LD_PRELOAD=" + library, "CHAOS_CLOCKS=" + dir}})
	clock, err := os.OpenFile(filepath.Join(dir, strconv.Itoa(replica.Pid())), os.O_WRONLY, 0)
	require.NoError(t, err)
	defer clock.Close()
	require.NoError(t, binary.Write(clock, binary.NativeEndian, ahead.Microseconds()))

	master = startServer(t, redisserver.Options{Args: []string{"--repl-diskless-sync-delay", "0"}})
	host, port := hostAndPort(t, master.Addr)
	do(t, replica, "replicaof", host, port)
	client := clientOf(t, master.Addr)
	await(t, "the master counts the replica", func() bool { return strings.Contains(replication(client)["slave0"], "state=online") })
	awaitFollower(t, replica)
	return master, replica
}

func awaitFollower(t *testing.T, replica *redisserver.Server) {
	client := clientOf(t, replica.Addr)
	await(t, "the replica follows", func() bool { return replication(client)["master_link_status"] == "up" })
}

// failOver loses no write.
func failOver(t *testing.T, master, replica *redisserver.Server) {
	host, port := hostAndPort(t, replica.Addr)
	do(t, master, "failover", "to", host, port)
	awaitFollower(t, master)
}

// newMasterIsAhead reports whether the new master grants a key whose holder's lease has not ended.
func newMasterIsAhead(by time.Duration) stage {
	return func(t *testing.T) bool {
		master, replica := startPair(t, by)
		first := take(t, newManager(t, clientOf(t, master.Addr)), key, ttl)
		failOver(t, master, replica)
		return bothHeld(first, take(t, newManager(t, clientOf(t, replica.Addr)), key, ttl))
	}
}

// grantIsDelayed sends a waiter its grant through the old master, which is frozen for longer than the new one is
// ahead: a grant from the future would be distrusted. It reports whether the waiter's ValidUntil is after its lease's end.
func grantIsDelayed(ahead time.Duration) stage {
	return func(t *testing.T) bool {
		master, replica := startPair(t, ahead)
		address := harness.NewAddress(master.Addr)
		first := take(t, newManager(t, address.Client(t)), key, 2*ttl)
		var requests harness.Gate
		client := address.Client(t)
		client.AddHook(harness.PipelineHook(requests.Pass))
		m := newManager(t, client)
		waiter := m.Lock(ctx, key, 2*ttl)
		harness.AwaitWaiters(t, clientOf(t, master.Addr), key, 1)
		awaitRest(t, m)
		open := requests.Shut(t) // a request would tell it of the failover
		failOver(t, master, replica)
		address.LeadsTo.Store(&replica.Addr)
		// This imitates a proxy that hides the failover: the new master counts a subscriber, and the old connection stays.
		channels := clientOf(t, master.Addr).PubSubChannels(ctx, protocol.GrantChannel+"*").Val()
		subscription := clientOf(t, replica.Addr).Subscribe(ctx, channels...)
		defer subscription.Close()
		_, err := subscription.Receive(ctx)
		require.NoError(t, err)
		await(t, "the holder has found the new master", func() bool { return first.Extend(ctx, 2*ttl) == nil })
		require.NoError(t, master.Freeze())
		require.NoError(t, first.Unlock())
		time.Sleep(1500 * time.Millisecond)
		require.NoError(t, master.Thaw())
		settle(waiter, 2*time.Second) // unless it wants the grant confirmed
		open()
		require.NoError(t, harness.Soon(t, waiter).Err)
		left := time.Duration(do(t, replica, "pttl", key).(int64)) * time.Millisecond
		return time.Until(waiter.ValidUntil()) > left
	}
}
