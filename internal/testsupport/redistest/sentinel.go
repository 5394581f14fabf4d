package redistest

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

// Sentinels are a master, replicas and sentinels of the test's own.
type Sentinels struct {
	*redisserver.Sentinels

	t testing.TB
}

// StartSentinels starts a master without persistence, that many replicas, and that
// many sentinels.
func StartSentinels(t testing.TB, replicas, sentinels int) *Sentinels {
	t.Helper()
	return startSentinels(t, redisserver.StartSentinels, replicas, sentinels)
}

// StartPatientSentinels is StartSentinels for a test that wants no failover, even if the machine stands still.
func StartPatientSentinels(t testing.TB, replicas, sentinels int) *Sentinels {
	t.Helper()
	return startSentinels(t, redisserver.StartPatientSentinels, replicas, sentinels)
}

func startSentinels(t testing.TB, start func(redisserver.Options, int, int) (*redisserver.Sentinels, error), replicas, sentinels int) *Sentinels {
	t.Helper()
	NeedServer(t)
	watch(t)
	s, err := start(redisserver.Options{Dir: t.TempDir()}, replicas, sentinels)
	must(t, err)
	t.Cleanup(s.Kill)
	return &Sentinels{Sentinels: s, t: t}
}

// Client returns a client of whichever server is the master, which is closed with the
// test. change, if not nil, may change its options.
func (s *Sentinels) Client(change func(*redis.FailoverOptions)) *redis.Client {
	options := &redis.FailoverOptions{MasterName: s.Name, SentinelAddrs: s.Addrs()}
	if change != nil {
		change(options)
	}
	client := redis.NewFailoverClient(options)
	s.t.Cleanup(Closer(client))
	return client
}

// Node returns a client of this server alone, which is closed with the test.
func (s *Sentinels) Node(server *redisserver.Server) *redis.Client { return node(s.t, server) }

// UnknownMaster starts a sentinel, and returns a client of a master that it does not know. The sentinel answers nil, so
// each error of the client matches redis.Nil.
func UnknownMaster(t testing.TB) *redis.Client {
	t.Helper()
	return StartSentinels(t, 0, 1).Client(func(o *redis.FailoverOptions) { o.MasterName, o.DialerRetries = "unknown", 1 })
}
