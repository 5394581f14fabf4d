package troubles

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// A world is the servers of one topology and two processes, in a bubble of fake time.
type world struct {
	t        *testing.T
	ctx      context.Context // has no deadline, and ends only if a call hangs or the play is over
	topology topology
	trouble  trouble
	servers  *servers
	own      *process // suffers the trouble
	other    *process // suffers only what befalls the servers
	hooks    hookCheck

	shortDials bool // cluster clients have the options that docs/failover.md recommends

	background sync.WaitGroup // all that ends with ctx, or when the clients are closed
}

// A process is a manager with its clients and its network.
type process struct {
	*redislock.LockManager
	network *network
	clients []redis.UniversalClient // as the manager got them
	direct  []*redis.Client         // one for each node, with the pools that the manager uses
}

const (
	usualRoundTrip   = time.Millisecond
	usualPoolSize    = 20
	clusterPoolSize  = 10   // go-redis's default for a cluster's node on two cores
	pipelinePoolSize = 10   // go-redis's default
	bufferSize       = 4096 // the default would be much of what a cell costs
	idleConns        = 4    // in each pool when the trouble begins
)

const (
	readEvery  = 400 * time.Millisecond
	readWithin = 20 * usualRoundTrip // enough for a new connection
)

func newWorld(t *testing.T, kind topology, trouble trouble) (w *world, end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(2*time.Minute, cancel)
	w = &world{t: t, ctx: ctx, topology: kind, trouble: trouble}
	var err error
	w.servers, err = startServers(kind)
	require.NoError(t, err)

	poolSize, hook := cmp.Or(trouble.poolSize, usualPoolSize), func(redis.UniversalClient) {}
	if trouble.hooks {
		hook = w.hooks.addTo
	}
	w.own = w.start("own", poolSize, hook)
	w.other = w.start("other", usualPoolSize, func(redis.UniversalClient) {})
	w.warmUp()
	return w, func() {
		cancel()
		w.end()
	}
}

func (w *world) start(owner string, poolSize int, hook func(redis.UniversalClient)) *process {
	p := &process{network: &network{nodes: w.servers.nodes}}
	p.network.roundTrip.Store(int64(usualRoundTrip))
	// With these notifications, the client holds a mutex while it greets a server, which stops fake time.
	disabled := &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	if w.topology == cluster {
		options := &redis.ClusterOptions{
			Addrs: []string{w.servers.nodes[0].addr}, Dialer: p.network.dial, PoolSize: poolSize, MaintNotificationsConfig: disabled,
			DisableIdentity: true, ReadBufferSize: bufferSize, WriteBufferSize: bufferSize,
		}
		if w.shortDials {
			options.DialTimeout, options.DialerRetries = time.Second, 1
		}
		client := redis.NewClusterClient(options)
		hook(client)
		client.OnNewNode(func(node *redis.Client) { hook(node) })
		_ = client.Get(w.ctx, "{a}") // the first command asks for COMMAND, also with a mutex held
		var mu sync.Mutex
		require.NoError(w.t, client.ForEachMaster(w.ctx, func(_ context.Context, node *redis.Client) error {
			mu.Lock()
			defer mu.Unlock()
			p.direct = append(p.direct, node)
			return nil
		}))
		require.Len(w.t, p.direct, len(w.servers.nodes), "the masters that the client knows")
		p.clients = append(p.clients, client)
	} else {
		for _, to := range w.servers.nodes {
			client := redis.NewClient(&redis.Options{
				Addr: to.addr, Dialer: p.network.dial, PoolSize: poolSize, MaintNotificationsConfig: disabled,
				DisableIdentity: true, ReadBufferSize: bufferSize, WriteBufferSize: bufferSize,
			})
			hook(client)
			p.clients, p.direct = append(p.clients, client), append(p.direct, client)
		}
	}
	log := slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("process", owner)
	var err error
	p.LockManager, err = p.newManager(redislock.WithOwner(owner), redislock.WithLogger(log))
	require.NoError(w.t, err)
	return p
}

func (p *process) newManager(opts ...redislock.Option) (*redislock.LockManager, error) {
	if len(p.clients) > 1 {
		return redislock.NewQuorumManager(p.clients, opts...)
	}
	return redislock.NewLockManager(p.clients[0], opts...)
}

// warmUp leaves the process as a day's work would: it has locked before, and its pools have idle connections.
func (w *world) warmUp() {
	var all sync.WaitGroup
	forCommands, forPipelines := idleConns, idleConns
	if w.trouble.fullPools {
		forCommands, forPipelines = usualPoolSize, pipelinePoolSize
	}
	for _, client := range w.own.direct {
		for range forCommands {
			all.Go(func() { assert.NoError(w.t, client.Ping(w.ctx).Err()) })
		}
		all.Wait()
		for range forPipelines {
			all.Go(func() { // pipelines have a pool of their own
				_, err := client.Pipelined(w.ctx, func(pipe redis.Pipeliner) error { return pipe.Ping(w.ctx).Err() })
				assert.NoError(w.t, err)
			})
		}
		all.Wait()
	}
	require.NoError(w.t, w.own.Do(w.ctx, "{a}earlier", ttl, nothing))
}

// readMeanwhile has the application read from a master through the manager's client, a few keys at a time, for as long as
// a trouble lasts. It returns how long the slowest read took.
func (w *world) readMeanwhile() (slowest time.Duration) {
	const readers = 2
	client := w.own.clients[0]
	for end := time.Now().Add(lateRequests); time.Now().Before(end); time.Sleep(readEvery) {
		began := time.Now()
		var reads sync.WaitGroup
		for range readers {
			reads.Go(func() {
				assert.ErrorIs(w.t, client.Get(w.ctx, "{a}cached").Err(), redis.Nil, "a read of the application")
			})
		}
		reads.Wait()
		slowest = max(slowest, time.Since(began))
	}
	return slowest
}

func (w *world) end() {
	for _, n := range w.servers.nodes {
		n.hung.Store(false)
	}
	both := []*process{w.own, w.other}
	for _, p := range both {
		_ = p.Close() // has a cell of its own
		for _, client := range p.clients {
			_ = client.Close()
		}
	}
	w.background.Wait()
	time.Sleep(2 * ttl) // for what is sent again until its lease ends
	for _, p := range both {
		p.network.each(func(c *conn) { // no connection may outlast the bubble
			_ = c.Close()
			c.cut()
		})
	}
	synctest.Sleep(time.Minute)
	for _, store := range w.servers.stores {
		store.Close()
	}
}

func nothing(context.Context) error { return nil }
