package asynqlock_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"

	asynqlock "github.com/redislock/redislock/adapters/asynq"
)

// The piece is a task, which asynq itself retries. asynq gives a task to one server, so the rival has another task, which
// wants the same place. The queues are spared the faults.

func TestContractOfALimitOfOne(t *testing.T) {
	requireContract(t, 1, adaptertest.Exception{
		Rule: adaptertest.RuleB,
		When: func(c adaptertest.Cell) bool {
			return !c.Heeds() && c.LosesLock() && !c.Has(adaptertest.ForgottenAtEnd)
		},
		Reason: runsAgain,
	})
}

func TestContractOfAHigherLimit(t *testing.T) {
	requireContract(t, 2, adaptertest.Exception{
		Rule:   adaptertest.RuleB,
		When:   func(c adaptertest.Cell) bool { return !c.Heeds() && c.Has(adaptertest.Broken) },
		Reason: runsAgain,
	}, adaptertest.Exception{
		Rule: adaptertest.RuleB,
		When: func(c adaptertest.Cell) bool {
			return c.Heeds() && c.Has(adaptertest.ForgottenBefore, adaptertest.ForgottenDuring, adaptertest.Silent)
		},
		Reason: "a task that has lost its place goes on, as with other limiters",
	}, adaptertest.Exception{
		Rule:   adaptertest.Impossible,
		When:   func(c adaptertest.Cell) bool { return c.Rival },
		Reason: "the rival's task finds another place",
	})
}

const runsAgain = "nothing tells a stopped handler from a finished one, so its task is retried, as after asynq's own timeout"

func requireContract(t *testing.T, n int, exceptions ...adaptertest.Exception) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease: 15 * time.Second,
		Key:   "export:[0-9]",
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				queue := redislocktest.New(t).Client()
				handler := func(ctx context.Context, _ *asynq.Task) error { return in.Work(ctx) }
				if in.IsRival {
					handler = new(busy).takes(5 * time.Second)
				}
				limit, err := asynqlock.Limit(in.Locks, n, byType)
				require.NoError(t, err)
				return func() bool { return completes(t, queue, limit(asynq.HandlerFunc(handler))) && !in.IsRival }
			}}
		},
		Exceptions: exceptions,
	})
}

// completes serves one task, and reports whether asynq completes it or gives it up.
func completes(t *testing.T, queue *redis.Client, handler asynq.Handler) bool {
	task, err := asynq.NewClientFromRedisClient(queue).Enqueue(asynq.NewTask("export", nil), asynq.Retention(time.Hour))
	server := asynq.NewServerFromRedisClient(queue, asynq.Config{
		Concurrency: 1, LogLevel: asynq.FatalLevel, IsFailure: asynqlock.IsFailure,
		// Each poll of an idle server costs real time.
		TaskCheckInterval: 4 * time.Second, JanitorInterval: time.Hour,
		RetryDelayFunc: func(n int, err error, task *asynq.Task) time.Duration {
			return min(asynqlock.RetryDelay(n, err, task), 3*time.Second)
		},
	})
	err = errors.Join(err, server.Start(handler))
	defer server.Shutdown()
	for inspector := asynq.NewInspectorFromRedisClient(queue); err == nil; task, err = inspector.GetTaskInfo(task.Queue, task.ID) {
		switch task.State {
		case asynq.TaskStateCompleted:
			return true
		case asynq.TaskStateArchived:
			return false
		}
		time.Sleep(5 * time.Second)
	}
	t.Error(err)
	return false
}

// The piece is the enqueuing of a periodic task, by an imitation of a scheduler. The rival's clock is behind.
func TestContractOfRunScheduler(t *testing.T) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease: 15 * time.Second,
		Key:   "scheduler",
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				var running atomic.Bool
				enqueuing := make(chan struct{}, 1) // full during an enqueue, which may begin while a shutdown waits
				run(t, in.Locks, func() (asynqlock.Scheduler, error) {
					return plan{
						start:    func() error { running.Store(true); return nil },
						shutdown: func() { running.Store(false); enqueuing <- struct{}{}; <-enqueuing },
					}, nil
				})
				return func() bool {
					if in.IsRival {
						time.Sleep(2 * time.Second)
					}
					enqueuing <- struct{}{}
					defer func() { <-enqueuing }()
					return running.Load() && in.Work(context.Background()) == nil
				}
			}}
		},
		Exceptions: []adaptertest.Exception{adaptertest.NoContext("a scheduler enqueues without a context"), {
			Rule: adaptertest.RuleB,
			When: func(c adaptertest.Cell) bool {
				return c.Rival && c.Has(adaptertest.ForgottenBefore, adaptertest.ForgottenDuring, adaptertest.ForgottenAtEnd)
			},
			Reason: "asynq does not say when a task was due, so a new leader whose clock is behind enqueues it again",
		}},
	})
}
