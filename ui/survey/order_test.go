package survey_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
	"github.com/redislock/redislock/ui/survey"
)

func keysBy(order string, r *survey.Reading) (keys []string) {
	slices.SortFunc(r.Locks, func(a, b survey.Lock) int { return survey.Orders[order](&a, &b) })
	for _, l := range r.Locks {
		keys = append(keys, l.Key)
	}
	return keys
}

// oneByOne is a hook that lets time pass between the commands of a pipeline.
type oneByOne struct{}

func (oneByOne) DialHook(next redis.DialHook) redis.DialHook { return next }

func (oneByOne) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (oneByOne) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) (err error) {
		for i := range cmds {
			time.Sleep(10 * time.Millisecond)
			err = cmp.Or(err, next(ctx, cmds[i:i+1]))
		}
		return err
	}
}

func TestOrderDoesNotDependOnWhenALockIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		keys := []string{"a", "b", "c", "d", "e"}
		for _, key := range keys {
			locks.Hold(key, time.Hour)
		}
		time.Sleep(5 * time.Second)
		client := locks.Client()
		client.AddHook(oneByOne{})
		m, err := redislock.NewLockManager(client)
		require.NoError(t, err)
		defer m.Close()
		r := new(survey.Survey).Read(t.Context(), m, "*")
		for order := range survey.Orders {
			assert.Equal(t, keys, keysBy(order, r), order)
		}
	})
}

func TestOrderLastsWhenHoldersTellTheirAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		for i := 9; i >= 0; i-- {
			locks.Hold(fmt.Sprint("key", i), time.Hour)
			time.Sleep(10 * time.Millisecond)
		}
		var s survey.Survey
		first := s.Read(t.Context(), locks.LockManager, "*")
		require.True(t, first.Locks[0].AtLeast)
		time.Sleep(5 * time.Second)
		second := s.Read(t.Context(), locks.LockManager, "*")
		require.False(t, second.Locks[0].AtLeast)
		for order := range survey.Orders {
			require.Equal(t, keysBy(order, first), keysBy(order, second), order)
		}
	})
}

func TestOrderFollowsAcquisitionsAndExtensions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		hold := func(key string, opts ...redislock.LockOption) *redislock.Lock {
			l, err := locks.Acquire(t.Context(), key, time.Minute, opts...)
			require.NoError(t, err)
			time.Sleep(100 * time.Millisecond)
			return l
		}
		require.NoError(t, hold("a", redislock.WithMinHold(time.Hour)).Unlock())
		c := hold("c")
		hold("b")
		time.Sleep(5 * time.Second)
		var s survey.Survey
		r := s.Read(t.Context(), locks.LockManager, "*")
		require.Equal(t, []string{"c", "b", "a"}, keysBy("held", r))
		require.Equal(t, []string{"c", "b", "a"}, keysBy("lease", r))

		require.NoError(t, c.Extend(t.Context(), time.Minute))
		require.Equal(t, []string{"b", "c", "a"}, keysBy("lease", s.Read(t.Context(), locks.LockManager, "*")))
		require.NoError(t, c.Unlock())
		hold("c")
		require.Equal(t, []string{"b", "c", "a"}, keysBy("held", s.Read(t.Context(), locks.LockManager, "*")))
	})
}
