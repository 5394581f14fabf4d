//go:build unix

package connect

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// skipSilentNodes keeps an address that drops packets from holding up a whole cluster client. For the lists of nodes and of
// commands, go-redis asks one random node after another, and dials each for 25 s. A hook makes it move on early.
//
// Short dials would do that too. But with them, a job gives up if a name lookup or a TLS handshake is slow, or if it starts
// during the failover of its own master.
func skipSilentNodes(o *redis.ClusterOptions) {
	times := &dialTimes{byAddr: make(map[string]time.Duration)}
	o.Dialer = times.recording(o.Dialer)
	o.NewClient = func(o *redis.Options) *redis.Client {
		node := redis.NewClient(o)
		node.AddHook(skipIfSilent{times, o.Addr})
		return node
	}
}

// minPatience leaves time for TCP to repeat a lost first packet, which it does after a second.
const minPatience = 1500 * time.Millisecond

// dialTimes has the duration of the latest successful dial to each address. The first is usually the probe's.
type dialTimes struct {
	mu     sync.Mutex
	byAddr map[string]time.Duration
}

func (t *dialTimes) recording(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		began := time.Now()
		conn, err := dial(ctx, network, addr)
		if err == nil {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.byAddr[addr] = time.Since(began)
		}
		return conn, err
	}
}

// patience returns how long to wait for a connection to addr, judging by the other addresses. It returns 0 if none of
// them has ever accepted one, as there may then be no node to move on to.
func (t *dialTimes) patience(addr string) (limit time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for other, took := range t.byAddr {
		if other != addr {
			limit = max(limit, minPatience+2*took)
		}
	}
	return limit
}

// skipIfSilent is the hook of one node.
type skipIfSilent struct {
	times *dialTimes
	addr  string
}

func (skipIfSilent) DialHook(next redis.DialHook) redis.DialHook { return next }

func (skipIfSilent) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h skipIfSilent) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		switch cmd.(type) {
		case *redis.ClusterSlotsCmd, *redis.ClusterShardsCmd, *redis.CommandsInfoCmd:
			if limit := h.times.patience(h.addr); limit > 0 {
				// This ends only the wait for a connection. The dial goes on, so a slow node can answer the next question.
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, limit)
				defer cancel()
			}
		}
		return next(ctx, cmd)
	}
}
