package harness

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/inside"
)

// A QuorumBubble has the nodes of a quorum in fake time, and processes that use them. Each
// process has a way of its own to each node, so that a node may be away for one of them alone.
type QuorumBubble struct {
	t         *testing.T
	Servers   []*miniredis.Miniredis
	processes []*QuorumProcess
}

// A QuorumProcess is a manager and its ways to the nodes.
type QuorumProcess struct {
	*redislock.LockManager
	Ways []*Way
}

// A Way is that of a process to a node: a bubble without a manager.
type Way struct {
	Bubble
	mu    sync.Mutex
	fates map[string][]Fate // of requests to come, by the script that they call
}

// InQuorumBubble runs a test in a bubble with n nodes.
func InQuorumBubble(t *testing.T, n int, test func(t *testing.T, q *QuorumBubble)) {
	synctest.Test(t, func(t *testing.T) {
		q := &QuorumBubble{t: t}
		for range n {
			server := miniredis.NewMiniRedis()
			server.ClockTTL(true)
			q.Servers = append(q.Servers, server)
		}
		defer q.end() // also after a failure, as goroutines that are left are a panic
		test(t, q)
	})
}

// Process starts another process.
func (q *QuorumBubble) Process(opts ...redislock.Option) *QuorumProcess {
	p := new(QuorumProcess)
	var clients []redis.UniversalClient
	for i, server := range q.Servers {
		w := &Way{Server: server, fates: make(map[string][]Fate)}
		w.Client = redis.NewClient(w.ClientOptions(i))
		w.Client.AddHook(Tracing(q.t))
		w.Client.AddHook(PipelineHook(w.pass))
		p.Ways = append(p.Ways, w)
		clients = append(clients, w.Client)
	}
	var err error
	p.LockManager, err = redislock.NewQuorumManager(clients, opts...)
	require.NoError(q.t, err)
	q.processes = append(q.processes, p)
	return p
}

// end has all nodes come back, and closes all that there is.
func (q *QuorumBubble) end() {
	for _, p := range q.processes {
		for _, w := range p.Ways {
			w.ComeBack()
		}
		_ = p.Close() // it may have been closed without a majority
	}
	time.Sleep(10 * time.Minute) // for what is sent again, and goroutines of the clients
	for _, p := range q.processes {
		assert.True(q.t, inside.Of(p.LockManager).Idle() || q.t.Failed(), "the closed manager remembers locks")
		for _, w := range p.Ways {
			assert.NoError(q.t, w.Client.Close())
		}
	}
	synctest.Wait() // a dial that is under way would race with miniredis's end
	for _, server := range q.Servers {
		server.Close()
	}
}

// Values returns what each node has under the key.
func (q *QuorumBubble) Values(key string) (all []string) {
	for _, server := range q.Servers {
		value, _ := server.Get(key)
		all = append(all, value)
	}
	return all
}

// RequireFree checks that no node has the key.
func (q *QuorumBubble) RequireFree(key string) {
	q.t.Helper()
	require.Equal(q.t, make([]string, len(q.Servers)), q.Values(key))
}

// GoAway ends the connections to the node, and refuses others.
func (w *Way) GoAway() {
	w.Refused.Store(true)
	w.Cut()
}

// ComeBack ends whatever keeps the process from the node.
func (w *Way) ComeBack() {
	w.Refused.Store(false)
	w.Frozen.Store(false)
}

// Meets has the next requests that call the script meet a fate each.
func (w *Way) Meets(script string, fates ...Fate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fates[script] = append(w.fates[script], fates...)
}

func (w *Way) pass(ctx context.Context, cmds []redis.Cmder, next redis.ProcessPipelineHook) error {
	if f := w.fateOf(cmds); f != nil {
		return f.Befall(ctx, cmds, next)
	}
	return next(ctx, cmds)
}

func (w *Way) fateOf(cmds []redis.Cmder) *Fate {
	w.mu.Lock()
	defer w.mu.Unlock()
	for script, fates := range w.fates {
		if len(fates) > 0 && slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return IsScript(cmd, script) }) {
			w.fates[script] = fates[1:]
			return &fates[0]
		}
	}
	return nil
}

// IsFar has all requests take half the round trip to one and a half until the group is done.
func (q *QuorumBubble) IsFar(roundTrip time.Duration, until *sync.WaitGroup) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		until.Wait()
	}()
	for {
		var over bool
		select {
		case <-done:
			over = true
		case <-time.After(time.Millisecond):
		}
		for _, p := range q.processes {
			for _, w := range p.Ways {
				w.Delay.Store(int64(roundTrip/2 + rand.N(roundTrip)))
				if over {
					w.Delay.Store(0)
				}
			}
		}
		if over {
			return
		}
	}
}
