package peers

import (
	"errors"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func managerOf(c redis.Cmdable) (*redislock.LockManager, error) {
	client, ok := c.(redis.UniversalClient)
	if !ok {
		return nil, errors.New("locks need the go-redis client itself")
	}
	return redislock.NewLockManager(client)
}

func TestClientIsRecoveredFromACmdable(t *testing.T) {
	w := newWorld(t)
	locks, err := managerOf(w.client)
	require.NoError(t, err)
	defer locks.Close()
	w.obtained(nil)
	require.ErrorIs(t, w.try(locks), redislock.ErrNotAcquired)
	require.Error(t, errOf(managerOf(struct{ redis.Cmdable }{w.client})))
	require.Error(t, errOf(managerOf(w.client.Pipeline())))
}

// An application with another client opens a small go-redis client for its locks.
func TestAGoRedisClientBesideAnother(t *testing.T) {
	w := newWorld(t)
	app, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{w.server.Addr}})
	require.NoError(t, err)
	defer app.Close()
	client := redis.NewClient(&redis.Options{Addr: w.server.Addr, PoolSize: 4})
	defer client.Close()
	locks, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer locks.Close()

	require.NoError(t, app.Do(w.ctx, app.B().Set().Key(key).Value("own code").Nx().Px(ttl).Build()).Error())
	waiter := w.waiter(locks)
	require.NoError(t, app.Do(w.ctx, app.B().Del().Key(key).Build()).Error())
	w.granted(waiter)
}
