package main

import (
	"context"
	"sync"
	"time"

	"github.com/hibiken/asynq"
	"github.com/hibiken/asynq/x/rate"
)

// The semaphore for those who handle tasks of asynq.
var asynqPeer = contender{
	name: "asynq/x/rate", role: rival, only: ofPermits, polling: true,
	open:       openAsynq,
	best:       bestPolling,
	why:        "Its semaphore does not wait, so callers poll every 5 ms. Its leases use the clients' clocks, in whole seconds.",
	candidates: pollingCandidates,
	inRedis:    func(key string) string { return "asynq:sema:" + key },
}

type asynqProcess struct {
	redis     asynq.RedisClientOpt
	settings  settings
	ttl       time.Duration
	tasks     chan context.Context
	once      sync.Once // makes what follows, for the first key
	semaphore *rate.Semaphore
}

func openAsynq(addrs []string, ttl time.Duration, s settings) (peer, error) {
	tasks, err := asynqTasks(addrs[0])
	return &asynqProcess{redis: asynq.RedisClientOpt{Addr: addrs[0], PoolSize: s.pool}, settings: s, ttl: ttl, tasks: tasks}, err
}

func (p *asynqProcess) Permit(ctx context.Context, key string, limit int) (func() error, error) {
	p.once.Do(func() { p.semaphore = rate.NewSemaphore(p.redis, key, limit) })
	task := <-p.tasks
	err := p.settings.retry(ctx, func() (bool, error) {
		leased, cancel := context.WithTimeout(task, p.ttl)
		defer cancel()
		return p.semaphore.Acquire(leased)
	})
	if err != nil {
		p.tasks <- task
		return nil, err
	}
	return func() error {
		defer func() { p.tasks <- task }()
		return p.semaphore.Release(task)
	}, nil
}

func (p *asynqProcess) Acquire(ctx context.Context, key string) (func() error, error) {
	return p.Permit(ctx, key, 1)
}

func (p *asynqProcess) Close() error {
	if p.semaphore == nil {
		return nil
	}
	return p.semaphore.Close()
}

// asynqTasks returns contexts of tasks. The semaphore tells its holders by the tasks' IDs,
// which only a server of asynq puts into a context: so one handles some tasks at first,
// which are used for as long as the program runs.
func asynqTasks(addr string) (chan context.Context, error) {
	harvest.Do(func() {
		const n = 64
		redis := asynq.RedisClientOpt{Addr: addr}
		server := asynq.NewServer(redis, asynq.Config{Concurrency: n, LogLevel: asynq.FatalLevel})
		client := asynq.NewClient(redis)
		defer client.Close()
		harvest.tasks = make(chan context.Context, n)
		if harvest.err = server.Start(asynq.HandlerFunc(func(ctx context.Context, _ *asynq.Task) error {
			harvest.tasks <- context.WithoutCancel(ctx)
			return nil
		})); harvest.err != nil {
			return
		}
		defer server.Shutdown() // waits for the handlers
		for range n {
			if _, harvest.err = client.Enqueue(asynq.NewTask("any", nil)); harvest.err != nil {
				return
			}
		}
		for len(harvest.tasks) < n {
			time.Sleep(time.Millisecond)
		}
	})
	return harvest.tasks, harvest.err
}

var harvest struct {
	sync.Once
	tasks chan context.Context
	err   error
}
