package troubles

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// A trouble is something that a plain Do gets through.
type trouble struct {
	name  string
	begin func(w *world)
	on    func(topology) bool // nil: everywhere

	poolSize  int  // 0: usualPoolSize
	fullPools bool // all connections that the pools allow are open and idle
	hooks     bool
	costly    bool // all calls share one world, and a sample leaves it out

	// What the docs allow under this trouble.
	refusesLocks  func(topology) bool // a call that has yet to get its key may fail, as Do does; holders must get through
	outlastsClose bool                // Redis may not answer within the 2 s of Close
	holdsUpReads  bool                // the application's own reads would wait without a manager too
	deafFor       time.Duration       // how much later than usual a holder may be told
}

const (
	farRoundTrip = 300 * time.Millisecond

	// A holder's manager looks at its subscription every 10 to 20 s (G11), and then needs a connection.
	deafWhenSilent = 28 * time.Second
)

var troubles = []trouble{
	{name: "none", begin: func(*world) {}},
	{name: "far", holdsUpReads: true, begin: moveAway, deafFor: 5 * farRoundTrip},
	{name: "stopped", outlastsClose: true, holdsUpReads: true, begin: func(w *world) {
		for _, n := range w.servers.nodes {
			n.stoppedUntil.Store(time.Now().Add(3 * time.Second).UnixNano())
		}
	}},
	{name: "writes-paused", outlastsClose: true, begin: pauseWrites},
	{name: "writes-paused-small-pool", poolSize: clusterPoolSize, outlastsClose: true, begin: pauseWrites},
	{
		name: "READONLY", outlastsClose: true, begin: refuseWrites(harness.ReadOnly),
		refusesLocks: func(kind topology) bool { return kind == quorum }, // after four votes: docs/quorum.md
	},
	{
		name: "NOREPLICAS", outlastsClose: true, begin: refuseWrites("NOREPLICAS Not enough good replicas to write."),
		refusesLocks: func(topology) bool { return true }, // after four attempts: docs/failover.md
	},
	{name: "silent", outlastsClose: true, holdsUpReads: true, deafFor: deafWhenSilent, begin: silence},
	{name: "silent-full-pools", fullPools: true, outlastsClose: true, holdsUpReads: true, deafFor: deafWhenSilent, begin: silence},
	{name: "closed", holdsUpReads: true, begin: func(w *world) { w.own.network.each((*conn).cut) }},
	{name: "slow-dial", outlastsClose: true, holdsUpReads: true, deafFor: 4 * time.Second, begin: func(w *world) {
		w.own.network.dialTime.Store(int64(2 * time.Second))
		w.own.network.each((*conn).cut) // or nobody would dial
	}},
	{name: "scripts-flushed", begin: flushScripts},
	{name: "pool-busy", poolSize: idleConns, holdsUpReads: true, begin: occupyPool(2*idleConns, 0.2)},
	{name: "pool-exhausted", poolSize: idleConns, holdsUpReads: true, begin: occupyPool(idleConns, 0)},
	{
		name: "one-hung", on: func(kind topology) bool { return kind != single },
		deafFor: leaderGrace - toldWithin,
		begin:   func(w *world) { w.servers.nodes[2].hung.Store(true) },
	},
	{name: "hooks", hooks: true, begin: func(w *world) {
		flushScripts(w) // so that requests are sent a second time
		tap := w.hooks.written
		w.own.network.tap.Store(&tap)
	}},
	{name: "backlog", costly: true, holdsUpReads: true, deafFor: 5 * farRoundTrip, begin: pileUpDescriptions},
}

func moveAway(w *world) { w.own.network.roundTrip.Store(int64(farRoundTrip)) }

func silence(w *world) { w.own.network.each(func(c *conn) { c.silent.Store(true) }) }

func pauseWrites(w *world) {
	for _, n := range w.servers.nodes {
		n.pausedUntil.Store(time.Now().Add(3 * time.Second).UnixNano())
	}
}

func refuseWrites(refusal string) func(*world) {
	return func(w *world) {
		w.servers.refusal.Store(&refusal)
		time.AfterFunc(2*time.Second, func() { w.servers.refusal.Store(nil) })
	}
}

func flushScripts(w *world) {
	for _, client := range w.other.direct {
		assert.NoError(w.t, client.ScriptFlush(w.ctx).Err())
	}
}

// occupyPool has workers of the application wait in BLPOP again and again, for so many seconds; 0 is for good.
func occupyPool(workers int, seconds float64) func(*world) {
	return func(w *world) {
		for _, client := range w.own.direct {
			for range workers {
				w.background.Go(func() {
					for w.ctx.Err() == nil {
						if seconds == 0 {
							client.BLPop(w.ctx, 0, "jobs") // which, unlike Do, lifts the client's timeout
						} else {
							client.Do(w.ctx, "blpop", "jobs", seconds)
						}
					}
				})
			}
		}
		time.Sleep(10 * usualRoundTrip)
	}
}

// pileUpDescriptions starts many jobs at once. Their descriptions come due together, when Redis has become far.
func pileUpDescriptions(w *world) {
	const jobs = 4000
	locks := make([]*redislock.Lock, jobs)
	for i := range locks {
		locks[i] = w.own.Lock(w.ctx, fmt.Sprint("{a}job:", i), 20*time.Second)
	}
	for _, l := range locks {
		assert.NoError(w.t, l.Wait().Err)
	}
	moveAway(w)
	time.Sleep(3 * time.Second)
}

// A hookCheck finds requests that skip the hooks of a client, or whose arguments pass them twice: a hook may change
// arguments in place.
type hookCheck struct {
	mu     sync.Mutex
	seen   map[string]bool // by gist
	faults []string
}

// gist is the beginning of a command: its name with its key, or with its script and first key.
func gist[T any](command []T) string {
	length := 2
	if name := fmt.Sprint(command[0]); name == "eval" || name == "evalsha" {
		length = 4
	}
	var words []string
	for _, word := range command[:min(length, len(command))] {
		words = append(words, fmt.Sprint(word))
	}
	return fmt.Sprintf("%.60q", words)
}

// aboutConnection reports whether go-redis itself sends such a command, or sends it past the hooks.
func aboutConnection(name string) bool {
	return slices.Contains([]string{
		"hello", "client", "cluster", "command", "ping", "subscribe", "unsubscribe", "ssubscribe", "sunsubscribe",
	}, name)
}

func (h *hookCheck) addTo(client redis.UniversalClient) {
	passed := make(map[*any]bool)
	client.AddHook(everyCommand(func(cmd redis.Cmder) {
		if aboutConnection(cmd.Name()) {
			return
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		args := cmd.Args()
		if passed[&args[0]] {
			h.faults = append(h.faults, gist(args)+" passes the hook twice")
		}
		if h.seen == nil {
			h.seen = make(map[string]bool)
		}
		passed[&args[0]], h.seen[gist(args)] = true, true
	}))
}

func (h *hookCheck) written(command []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !aboutConnection(command[0]) && !h.seen[gist(command)] {
		h.faults = append(h.faults, gist(command)+" skips the hook")
	}
}

// everyCommand is a hook that sees each command, alone or in a pipeline.
type everyCommand func(redis.Cmder)

func (everyCommand) DialHook(next redis.DialHook) redis.DialHook { return next }

func (see everyCommand) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		see(cmd)
		return next(ctx, cmd)
	}
}

func (see everyCommand) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			see(cmd)
		}
		return next(ctx, cmds)
	}
}
