package simulation

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// A service is a process of a mix.
type service struct {
	*process
	clients  []redis.UniversalClient
	polls    bool
	deaf     bool          // it never subscribes: see WithPolling
	replicas bool          // its manager waits for them
	stopped  time.Duration // when Shutdown or Close was called; never if neither
	serves   time.Duration // until when it serves the calls of its holders
	closed   time.Duration // from when it may have been closed with locks held; never if it was not
}

func (m *mix) startService(name string) *service {
	r := m.random
	s := &service{process: &process{name: name, net: m.net, seed: r.Uint64()}, stopped: never, serves: never, closed: never}
	opts := []redislock.Option{uses(redislock.WithOwner)(name), uses(redislock.WithLogger)(slog.New(slog.DiscardHandler))}
	maybe := func(n int, option func() redislock.Option) {
		if r.IntN(n) == 0 {
			opts = append(opts, option())
		}
	}
	if m.prefix != "" {
		opts = append(opts, uses(redislock.WithPrefix)(m.prefix))
	}
	events := redislock.KeyspacePassive
	maybe(2, func() redislock.Option {
		events = pick(r, redislock.KeyspaceOff, redislock.KeyspaceAuto, redislock.KeyspaceRequired)
		return uses(redislock.WithKeyspaceEvents)(events)
	})
	maybe(10, func() redislock.Option { return uses(redislock.WithMaxQueue)(2) })
	maybe(6, func() redislock.Option { return uses(redislock.WithoutLocalHandover)() })
	maybe(2, func() redislock.Option { return uses(redislock.WithDeadlockTimeout)(m.scale / 4) })
	maybe(8, func() redislock.Option { return uses(redislock.WithSlowWait)(m.scale / 4) })
	maybe(8, func() redislock.Option { return uses(redislock.WithProfile)() })
	maybe(8, func() redislock.Option { return uses(redislock.WithClass)(func(key string) string { return key }) })
	maybe(8, func() redislock.Option {
		return uses(redislock.WithObserver)(redislock.ObserverFunc(func(e redislock.Event) { m.tell("%s observes %v of %s", s, e.Kind, e.Key) }))
	})
	if s.replicas = m.topology != inQuorum && r.IntN(10) == 0; s.replicas {
		opts = append(opts, uses(redislock.WithReplicas)(1, 100*time.Millisecond))
	}
	if s.polls = m.polled && r.IntN(3) > 0; s.polls {
		s.deaf = events == redislock.KeyspaceOff
		opts = append(opts, uses(redislock.WithPolling)(pick(r, 20*time.Millisecond, 100*time.Millisecond)))
	}
	if m.guarded && !m.exposed {
		opts = append(opts, uses(redislock.WithRestartGuard)(m.maxTTL()))
	}

	var err error
	switch m.topology {
	case oneServer:
		s.clients = append(s.clients, redis.NewClient(s.options(r, address(0))))
		s.manager, err = uses(redislock.NewLockManager)(s.clients[0], opts...)
	case inCluster:
		s.clients = append(s.clients, clusterClient(s.options(r, address(0))))
		s.manager, err = redislock.NewLockManager(s.clients[0], opts...)
	case inQuorum:
		for i := range m.masters {
			s.clients = append(s.clients, redis.NewClient(s.options(r, address(i))))
		}
		s.manager, err = uses(redislock.NewQuorumManager)(s.clients, opts...)
	}
	if err != nil {
		panic(err)
	}
	return s
}

// shares reports whether the actor's manager has read locks.
func (a *actor) shares() bool { return a.mix.topology != inQuorum && !a.polls }

// clusterClient returns a client that has loaded the slots and the list of commands. It loads the latter with a mutex
// held, and while somebody waits for a mutex, no fake time passes.
func clusterClient(o *redis.Options) *redis.ClusterClient {
	options := &redis.ClusterOptions{
		Addrs: []string{address(0), address(1), address(2)}, Protocol: o.Protocol, Dialer: o.Dialer, ReadTimeout: o.ReadTimeout,
		DialerRetries: o.DialerRetries, PoolSize: o.PoolSize,
		ReadBufferSize: buffers, WriteBufferSize: buffers,
		DisableIdentity: true, MaintNotificationsConfig: o.MaintNotificationsConfig,
	}
	options.PipelinePoolSize, options.PipelineReadBufferSize, options.PipelineWriteBufferSize = 100, buffers, buffers
	client := redis.NewClusterClient(options)
	if err := client.Get(context.Background(), "nothing").Err(); !errors.Is(err, redis.Nil) {
		panic(err)
	}
	return client
}

// stop shuts a service down within a time, or closes it if that is 0.
func (m *mix) stop(s *service, within time.Duration) {
	began := m.now()
	m.locked(func() {
		s.stopped, s.serves, s.closed = min(s.stopped, began), min(s.serves, began+within/2), min(s.closed, began+within)
		m.story.add("%s stops within %v", s, within)
	})
	var err error
	if within == 0 {
		err = uses(s.manager.Close)()
	} else {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		defer cancel()
		err = uses(s.manager.Shutdown)(ctx)
	}
	m.locked(func() {
		m.story.add("%s has stopped: %v", s, err)
		now := m.now()
		if now > began+within+3*time.Second {
			m.story.violation("bounded: it took %v to stop %s within %v", now-began, s, within)
		}
		if err == nil && now < s.closed {
			m.shutdowns = append(m.shutdowns, shutdown{s, now})
		}
	})
}
