package pipeline

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

type namedWaiter string

func (namedWaiter) onScoutAnswered() {}

func TestBudgetPlansScouts(t *testing.T) {
	type step struct {
		after time.Duration
		idle  int
		want  scoutRound // zero if none is due
	}
	var none scoutRound
	brief := func(count int) scoutRound { return scoutRound{count: count, timeout: briefScoutTimeout, quiet: true} }
	kept := func(count int) scoutRound { return scoutRound{count: count, timeout: ReplyTimeout} }
	lone := scoutRound{count: 1, timeout: scoutTimeout}
	for name, c := range map[string]struct {
		budget Budget // with maxStalled batches in flight; scouts return before the next step unless they are kept
		steps  []step
	}{
		"idle connections are used up": {Budget{size: 10}, []step{
			{0, 9, brief(4)}, {StallAfter - 1, 5, none}, {1, 5, brief(4)}, {StallAfter, 1, brief(1)}, {StallAfter, 0, lone},
		}},
		"the server hangs":        {Budget{size: 10}, []step{{0, 0, lone}, {scoutPause - 1, 0, none}, {1, 0, lone}}},
		"the pool refills itself": {Budget{size: 10}, []step{{0, 5, brief(4)}, {StallAfter, 5, lone}, {2 * scoutPause, 5, lone}}},
		"another stall":           {Budget{size: 10}, []step{{0, 5, brief(4)}, {2*scoutPause + 1, 5, brief(4)}}},
		"little room":             {Budget{size: 6}, []step{{0, 9, brief(2)}, {StallAfter, 7, brief(2)}}},
		"no room": {Budget{size: 2}, []step{
			{0, 3, brief(1)}, {StallAfter, 0, scoutRound{count: 1, timeout: briefScoutTimeout}},
		}},
		"kept scouts get rarer beyond the budget": {Budget{size: 6, keepsScouts: true}, []step{
			{0, 9, kept(2)}, {StallAfter, 7, kept(1)}, {ReplyTimeout - 1, 6, none}, {1, 6, kept(1)}, {2*ReplyTimeout - 1, 5, none}, {1, 5, kept(1)},
		}},
		"spare room is for idle connections": {Budget{size: 4, spare: 10, keepsScouts: true}, []step{
			{0, 9, kept(4)}, {StallAfter, 5, kept(4)}, {StallAfter, 5, kept(1)}, {ReplyTimeout, 5, none},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bg, now := &c.budget, time.Now()
			for range maxStalled {
				bg.take()
			}
			for i, step := range c.steps {
				now = now.Add(step.after)
				var got scoutRound
				if bg.askForScouts(namedWaiter("locks"), now) {
					got = bg.planScouts(step.idle)
				}
				require.Equal(t, step.want, got, "step %d", i)
				for range got.count {
					if period := bg.takeScout(); !bg.keepsScouts {
						bg.giveBackScout(period)
					}
				}
			}
		})
	}
}

func TestAnswerIsToldOnceToEachWaiter(t *testing.T) {
	bg, now := &Budget{size: 5}, time.Now()
	locks, calls := namedWaiter("locks"), namedWaiter("calls")
	require.True(t, bg.askForScouts(locks, now))
	require.False(t, bg.askForScouts(calls, now))
	require.False(t, bg.askForScouts(locks, now))
	require.Equal(t, []scoutWaiter{locks, calls}, bg.recordAnswer(now))
	require.True(t, bg.askForScouts(locks, now), "an answer ends the pause")
	require.Empty(t, bg.recordAnswer(now), "another scout of the same round")

	for range bg.size {
		bg.take()
	}
	require.Equal(t, []scoutWaiter{locks}, bg.recordAnswer(now.Add(1)))
	require.False(t, bg.askForScouts(locks, now.Add(1)), "the pause stays while the budget is used up")
}

func TestWrittenOffBatchMakesRoomOnce(t *testing.T) {
	bg := &Budget{size: 5}
	silent := bg.take()
	require.Equal(t, 4, bg.roomForScouts())
	bg.recordAnswer(time.Now())
	require.Equal(t, 5, bg.roomForScouts())
	bg.giveBack(silent)
	require.Equal(t, 5, bg.roomForScouts())
	require.Zero(t, bg.used)
}

func TestOnlyPlainClientsGiveUpScouts(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer client.Close()
	limited := &redis.Options{PoolSize: 10, Limiter: struct{ redis.Limiter }{}}
	require.False(t, NewBudget(client, client.Options()).keepsScouts)
	require.True(t, NewBudget(client, limited).keepsScouts)
	require.True(t, NewBudget(struct{ *redis.Client }{client}, client.Options()).keepsScouts)
}

func TestMainPoolCountsOnlyIfPipelinesHaveToUseIt(t *testing.T) {
	bg, main := &Budget{forPipelines: 10}, &redis.PoolStats{TotalConns: 40, IdleConns: 40}
	require.Equal(t, 40, bg.idleIn([]*redis.PoolStats{main}))
	require.Equal(t, 2, bg.idleIn([]*redis.PoolStats{main, {TotalConns: 9, IdleConns: 2}}))
	require.Equal(t, 42, bg.idleIn([]*redis.PoolStats{main, {TotalConns: 10, IdleConns: 2}}))
}
