//go:build unix

package cli

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/stretchr/testify/require"
)

func TestQuorumIsShownWithoutItsWaitersAndDespiteADeadNode(t *testing.T) {
	t.Parallel()
	s := clitest.Nowhere(t) // which --url overrides
	flags := []string{"--quorum"}
	var nodes []*redistest.Server
	var clients []redis.UniversalClient
	for range 3 {
		node := redistest.Start(t)
		nodes, clients = append(nodes, node), append(clients, node.Client(nil))
		flags = append(flags, "--url", "redis://"+node.Addr)
	}
	with := func(args ...string) []string { return append(args, flags...) }
	m, err := redislock.NewQuorumManager(clients)
	require.NoError(t, err)
	defer m.Close()
	nodes[0].Kill()
	_, err = m.Acquire(t.Context(), "order:42", time.Hour)
	require.NoError(t, err)
	m.Lock(t.Context(), "order:42", time.Hour)

	require.Contains(t, s.Output(t, 0, with("inspect", "order:42")...),
		"held, exclusive; waiters not known; whether the restart guard holds new locks back is not known")
	require.Contains(t, s.Output(t, 0, with("--json", "inspect", "order:42")...), `"waiting_unknown":true,"pause_unknown":true`)
	require.Contains(t, s.Start(t, with("watch", "order:42")...).Line(), "waiters not known")
	require.Regexp(t, `order:42 +exclusive .* not known`, s.Output(t, 0, with("ls")...))
	require.Contains(t, s.Output(t, 0, with("--json", "ls")...), `"waiting_unknown":true`)

	ls := s.Start(t, with("ls", "parcel:*")...)
	require.Contains(t, ls.Line(), "KEY")
	require.Zero(t, ls.Code())
	require.Regexp(t, "a minority of the nodes cannot be read: .*server 1 of 3", ls.ErrOut.String())

	top := s.Start(t, with("top")...)
	require.Contains(t, top.Line(), "taken: 1  contended: not known  waiters: not known  handovers: not known")
	require.Regexp(t, "^a minority of the nodes cannot be read: .*server 1 of 3", top.Line())
	require.Contains(t, top.Line(), "WAITING")
	require.Regexp(t, "^not known .* order:42", top.Line())

	var r reading
	line := s.Start(t, with("--json", "top", "parcel:*")...).Line()
	hasFields(t, line, "waiting_unknown:bool nodes_away:string")
	require.NoError(t, json.Unmarshal([]byte(line), &r))
	require.True(t, r.WaitingUnknown)
	require.Contains(t, r.Away, "server 1 of 3")
	require.Empty(t, r.Error)

	nodes[1].Kill()
	require.Empty(t, s.Output(t, exit.Unreachable, with("ls", "parcel:*")...), "a majority is an outage")
}

func TestClusterIsShownWithoutItsPauseAndItsDeadMaster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, 3, 0)
	s := clitest.Site("redis://" + cluster.Servers[0].Addr)
	require.Contains(t, s.Output(t, 0, "--cluster", "inspect", "order:42"),
		"free; 0 waiting; whether the restart guard holds new locks back is not known")

	cluster.Servers[2].Kill()
	top := s.Start(t, "--cluster", "top")
	require.Contains(t, top.Line(), "taken: not known  contended: not known  waiters: not known")
	require.Contains(t, top.Line(), "some locks may be missing")
	require.Empty(t, s.Output(t, exit.Unreachable, "--cluster", "ls"))
}
