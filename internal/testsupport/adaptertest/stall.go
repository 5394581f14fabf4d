package adaptertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// OnEachStall runs test in a bubble for each way in which TryLock can fail while Redis is silent. The silence begins with
// the test, and lasts for 8 s. Shortly after it, key is free.
func OnEachStall(t *testing.T, key string, test func(t *testing.T, locks *redislock.LockManager)) {
	const stall = 8 * time.Second
	for name, c := range map[string]struct {
		nodes       []string
		readTimeout time.Duration
		taken       bool
	}{
		"a quorum":                       {nodes: []string{"a", "b", "c"}},
		"a short ReadTimeout":            {nodes: []string{"a"}, readTimeout: 200 * time.Millisecond},
		"a request given up has the key": {nodes: []string{"a"}, taken: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var clients []redis.UniversalClient
				for _, name := range c.nodes {
					node := redislocktest.New(t)
					client := node.Client()
					client.Options().Addr = name + ".test:1" // never dialed; a quorum refuses equal addresses
					if c.readTimeout > 0 {
						client = client.WithTimeout(c.readTimeout)
					}
					if c.taken {
						other := node.Hold(key, time.Minute)
						time.AfterFunc(stall+time.Second, func() { _ = other.Unlock() })
					}
					clients = append(clients, client)
					node.Slow(time.Hour)
					time.AfterFunc(stall, func() { node.Slow(0) })
				}
				if len(clients) == 1 {
					test(t, Manager(t, clients[0]))
					return
				}
				manager, err := redislock.NewQuorumManager(clients)
				test(t, closedWith(t, manager, err))
			})
		})
	}
}
