package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/testsupport/redisserver"
	"github.com/redislock/redislock/test/chaos/history"
)

// workload is what a worker does, the same for all workers of an episode but for
// name and seed.
type workload struct {
	Name     string
	Seed     uint64
	Log      string
	Reach    reach
	Via      map[string]string // where to connect to, for each address: to the worker's proxies
	Resource string
	Password string // file
	Managers int
	Callers  int // of each manager
	Keys     []string
	MinTTL   time.Duration
	MaxTTL   time.Duration
	Beside   int   // of so many calls in a hundred readers, permits and several keys are a part
	Parks    bool  // see parked.go
	CrashAt  int64 // kill -9 of itself at this step of the conversation with Redis; 0: never

	Quitters, Forgets, Replicated, Available, Guarded bool // see fault

	Polls bool // the second manager uses WithPolling

	ParkedTTL  time.Duration            // the shortest that a parked waiter asks for
	ParkedHold time.Duration            // how long a parked waiter holds its key
	Keyspace   []redislock.KeyspaceMode // of each manager
}

// A worker is a process with several managers, each with its own connections and
// callers. It works until its standard input ends.
type worker struct {
	workload
	log    *history.Log
	healed atomic.Bool // no more crashes
	steps  atomic.Int64

	calling context.Context // ends when no more calls are wanted
}

func runWorker(load workload) error {
	log, err := history.Create(load.Log, load.Name)
	if err != nil {
		return err
	}
	calling, stopCalling := context.WithCancel(context.Background())
	defer stopCalling()
	w := &worker{workload: load, log: log, calling: calling}
	go watchOwnPulse(context.Background(), log)

	parking, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	var running sync.WaitGroup
	var managers []*redislock.LockManager
	var clients []redis.UniversalClient
	for m := range load.Managers {
		rng := rand.New(rand.NewPCG(load.Seed, uint64(m)))
		own := w.connect(redis.UniversalOptions{
			Dialer:              w.dial,
			CredentialsProvider: credentials(w.Password),
			DialTimeout:         time.Second,
			// Short, so that a hole in the network costs what the run can afford;
			// the default, so that the library's own limits have to do.
			ReadTimeout: []time.Duration{300 * time.Millisecond, 3 * time.Second}[rng.IntN(2)],
			MaxRetries:  []int{-1, 3}[rng.IntN(2)],
		})
		for _, client := range own {
			client.AddHook(cuts{w.log})
		}
		options := []redislock.Option{
			redislock.WithKeyspaceEvents(load.Keyspace[m]), redislock.WithLogger(slog.New(slog.NewTextHandler(os.Stderr, nil)).With("manager", m)),
		}
		if load.Replicated {
			options = append(options, redislock.WithReplicas(1, minTTL/2))
		}
		if load.Guarded {
			options = append(options, redislock.WithRestartGuard(load.MaxTTL))
		}
		if load.Polls && m == 1 {
			options = append(options, redislock.WithPolling(20*time.Millisecond))
		}
		manager, err := manage(own, options...)
		if err != nil {
			return err
		}
		managers, clients = append(managers, manager), append(clients, own...)
		for _, key := range load.Keys {
			if !load.Parks {
				break
			}
			late := rng.IntN(3) == 0 // so that subscriptions still come and go amid the faults
			for nth := range m + 1 {
				running.Go(func() {
					if late {
						<-calling.Done()
					}
					w.park(parking, manager, m, key, nth)
				})
			}
			if load.Quitters {
				running.Go(func() { w.quit(manager, m, key) })
			}
		}
		if load.Available {
			keeper := &caller{worker: w, manager: manager, at: m, name: fmt.Sprintf("%s/%d/keeps", load.Name, m)}
			trier := &caller{worker: w, manager: manager, at: m, name: fmt.Sprintf("%s/%d/tries", load.Name, m), rng: rand.New(rand.NewPCG(rng.Uint64(), 0))}
			running.Go(keeper.keep)
			running.Go(trier.tryInRounds)
		}
		// Callers who want the same pass locks on among themselves, but for those of a quorum.
		alike, callers := m%2 == 0 && len(own) == 1 && !load.Forgets, load.Callers
		if alike {
			callers *= 2
		}
		for c := range callers {
			resource, err := dialResource(load.Resource)
			if err != nil {
				return err
			}
			one := &caller{
				worker: w, manager: manager, at: m, alike: alike, resource: resource,
				name: fmt.Sprintf("%s/%d/%d", load.Name, m, c),
				rng:  rand.New(rand.NewPCG(load.Seed, uint64(1000+100*m+c))),
			}
			running.Go(one.run)
		}
	}

	// The controller writes a line when no more faults are wanted, and another when no more calls are. It may ask, once,
	// for one more parked waiter of each manager and key, and for one of each key that forgets to unlock. It ends
	// standard input once they can have their turns. For "crowd" and "follow", see freezeCrowd.
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch order, name, _ := strings.Cut(lines.Text(), " "); order {
		case "crowd":
			for range crowd {
				running.Go(func() { _ = managers[0].Do(parking, name, load.MaxTTL, func(context.Context) error { return nil }) })
			}
		case "follow":
			managers[0].Lock(ownvalue.With(parking, follower), name, parkedTTL)
		case "healed":
			w.healed.Store(true)
		case "stop":
			stopCalling()
		case "forget":
			for _, key := range load.Keys {
				managers[0].Lock(ownvalue.With(parking, load.Name+"/forgets/"+key), parkedOf(key), load.MaxTTL)
			}
		case "park":
			for m, manager := range managers {
				for _, key := range load.Keys {
					running.Go(func() { w.park(parking, manager, m, key, m+1) })
				}
			}
		}
	}
	time.AfterFunc(parkedPatience, giveUp)
	running.Wait()
	for _, manager := range managers {
		if err := manager.Close(); err != nil {
			w.log.Add(history.Event{Kind: history.Fault, Name: "close: " + err.Error()})
		}
	}
	for _, client := range clients {
		client.Close()
	}
	log.Add(history.Event{Kind: history.Closed, Goroutines: goroutinesOfLibrary()})
	return nil
}

// connect makes the clients of a manager: one, or one for each node of a quorum.
func (w *worker) connect(o redis.UniversalOptions) (all []redis.UniversalClient) {
	switch w.Reach.Kind {
	case sentinel:
		o.Addrs, o.MasterName = w.Reach.Addrs, redisserver.MasterName
		if w.Available { // all use one Sentinel, with the options that docs/failover.md asks for
			o.Addrs, o.DialTimeout, o.ReadTimeout, o.MaxRetries = o.Addrs[:1], 0, time.Second, -1
		}
		return []redis.UniversalClient{redis.NewFailoverClient(o.Failover())}
	case cluster:
		o.Addrs = w.Reach.Addrs
		return []redis.UniversalClient{redis.NewClusterClient(o.Cluster())}
	}
	for _, addr := range w.Reach.Addrs {
		o.Addrs = []string{addr}
		all = append(all, redis.NewClient(o.Simple()))
	}
	return all
}

func manage(clients []redis.UniversalClient, opts ...redislock.Option) (*redislock.LockManager, error) {
	if len(clients) > 1 {
		return redislock.NewQuorumManager(clients, opts...)
	}
	return redislock.NewLockManager(clients[0], opts...)
}

// watchOwnPulse records when the process was not running: what is late then is
// not the library's fault. It ends with ctx.
func watchOwnPulse(ctx context.Context, log *history.Log) {
	const beat = 5 * time.Millisecond
	last := history.Now()
	for ctx.Err() == nil {
		time.Sleep(beat)
		now := history.Now()
		if gap := now - last; gap > int64(4*beat) {
			log.Add(history.Event{At: now, Kind: history.Stall, Took: gap})
		}
		last = now
	}
}

// cuts records requests that got no answer: on a busy machine some do not in time,
// without anything being done to the process.
type cuts struct{ log *history.Log }

func (c cuts) DialHook(next redis.DialHook) redis.DialHook { return next }

func (c cuts) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return c.note(next(ctx, cmd)) }
}

func (c cuts) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error { return c.note(next(ctx, cmds)) }
}

func (c cuts) note(err error) error {
	if answer := redis.Error(nil); err != nil && !errors.As(err, &answer) {
		c.log.Add(history.Event{Kind: history.Cut, Err: err.Error()})
	}
	return err
}

// goroutinesOfLibrary counts the goroutines in whose stack the library is. Those
// that are about to end are given a moment.
func goroutinesOfLibrary() int {
	for wait := time.Millisecond; ; wait *= 2 {
		buf := make([]byte, 4<<20)
		buf = buf[:runtime.Stack(buf, true)]
		n := 0
		for _, stack := range strings.Split(string(buf), "\n\n")[1:] {
			if isOfLibrary(stack) {
				n++
			}
		}
		if n == 0 || wait > time.Second {
			return n
		}
		time.Sleep(wait)
	}
}

// isOfLibrary tells a stack in which there is a function of the library's, whatever
// package that is in; those of packages that only tests use do not count.
func isOfLibrary(stack string) bool {
	for line := range strings.Lines(stack) {
		name := strings.TrimPrefix(line, "created by ")
		rest, ours := strings.CutPrefix(name, "github.com/redislock/redislock")
		if ours && (strings.HasPrefix(rest, ".") ||
			strings.HasPrefix(rest, "/internal/") && !strings.HasPrefix(rest, "/internal/testsupport/")) {
			return true
		}
	}
	return false
}

// dial connects to Redis, and counts what is sent and received over the
// connection.
func (w *worker) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, network, w.Via[addr])
	if err != nil {
		return nil, err
	}
	return countingConn{conn, w}, nil
}

// countingConn kills the process at the chosen step: before a request, after it,
// or after a reply.
type countingConn struct {
	net.Conn
	worker *worker
}

func (c countingConn) Write(data []byte) (int, error) {
	c.worker.step()
	n, err := c.Conn.Write(data)
	c.worker.step()
	return n, err
}

func (c countingConn) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	if n > 0 {
		c.worker.step()
	}
	return n, err
}

func (w *worker) step() {
	if w.steps.Add(1) == w.CrashAt && !w.healed.Load() {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
}
