package gocronlock_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"

	gocronlock "github.com/redislock/redislock/adapters/gocron"
)

// The piece is one run of a job. The rival is an instance whose clock is behind.

func TestContractOfLocker(t *testing.T) {
	requireContract(t, "report", func(t *testing.T, in adaptertest.Instance) func() bool {
		locker, err := gocronlock.NewLocker(in.Locks, time.Minute)
		require.NoError(t, err)
		return oneRun(t, gocron.WithDistributedLocker(locker), func(ctx context.Context) error {
			ctx, cancel := locker.Context(ctx, "report")
			defer cancel()
			return in.Work(ctx)
		})
	}, adaptertest.Exception{
		Rule:   adaptertest.RuleB,
		When:   bothFinish,
		Reason: "only Redis knows that a run has begun, so an instance that comes late repeats one that Redis has forgotten",
	})
}

func TestContractOfElector(t *testing.T) {
	requireContract(t, "leader", func(t *testing.T, in adaptertest.Instance) func() bool {
		elector := newElector(t, in.Locks)
		run := oneRun(t, gocron.WithDistributedElector(elector), func(ctx context.Context) error {
			ctx, cancel := elector.Context(ctx)
			defer cancel()
			return in.Work(ctx)
		})
		return func() bool {
			if in.IsRival {
				time.Sleep(2 * time.Second) // in which it can become the leader
			}
			return run()
		}
	}, adaptertest.Exception{
		Rule:   adaptertest.RuleB,
		When:   bothFinish,
		Reason: "gocron does not tell an Elector which run is due, so a new leader whose clock is behind repeats it",
	})
}

// bothFinish reports whether Redis forgets the lock, a rival comes, and the first run does not stop.
func bothFinish(c adaptertest.Cell) bool {
	return c.Rival && (c.Has(adaptertest.ForgottenAtEnd) ||
		c.Has(adaptertest.ForgottenBefore, adaptertest.ForgottenDuring) && !c.Heeds())
}

func requireContract(t *testing.T, key string, instance func(*testing.T, adaptertest.Instance) func() bool, repeats adaptertest.Exception) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease: 15 * time.Second,
		Key:   key,
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool { return instance(t, in) }}
		},
		Exceptions: []adaptertest.Exception{repeats, {
			Rule: adaptertest.RuleA,
			When: func(c adaptertest.Cell) bool {
				return c.HidesStop() && c.LosesLock() && !c.Has(adaptertest.ForgottenAtEnd)
			},
			Reason: "gocron calls the job itself and goes by its result alone, also when it has ended the job's context",
		}},
	})
}

// oneRun returns a function that makes a run due, and reports whether gocron counts it as a success.
func oneRun(t *testing.T, distributed gocron.SchedulerOption, job func(context.Context) error) func() bool {
	monitor := make(outcomes, 1)
	scheduler, err := gocron.NewScheduler(distributed, gocron.WithMonitor(monitor))
	require.NoError(t, err)
	t.Cleanup(func() { _ = scheduler.Shutdown() })
	scheduler.Start()
	added := add(t, scheduler, gocron.DurationJob(24*time.Hour), job)
	return func() bool {
		if err := added.RunNow(); err != nil {
			t.Error(err)
			return false
		}
		return <-monitor == gocron.Success
	}
}

// outcomes is a gocron.Monitor.
type outcomes chan gocron.JobStatus

func (o outcomes) IncrementJob(_ uuid.UUID, _ string, _ []string, status gocron.JobStatus) {
	o <- status
}

func (outcomes) RecordJobTiming(time.Time, time.Time, uuid.UUID, string, []string) {}
