package simulation

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// This file has the mixes in which nothing is lost, but single requests or replies come just before the client's timeout.
// Locks of different managers with one chosen value must exclude each other there.

// clientTimeout is the clients' timeout in those mixes, and go-redis's default.
const clientTimeout = 5 * time.Second

// A lateness waits for a process's next request for a key.
type lateness struct {
	key     string
	by      time.Duration
	ofReply bool
	servers []*server // to which that request has yet to be sent
}

// lateness returns how late a request is to arrive, and how late its reply.
func (c *conn) lateness(args []string) (up, down time.Duration) {
	for _, l := range c.process.late {
		if i := slices.Index(l.servers, c.server); i >= 0 && slices.Contains(args, l.key) {
			l.servers = slices.Delete(l.servers, i, i+1)
			c.net.story.add("FAULT %v: %v is late by %v, on its way back: %t", c, command(args), l.by, l.ofReply)
			if l.ofReply {
				return 0, l.by
			}
			return l.by, 0
		}
	}
	return 0, 0
}

// makeLate holds up the actor's next request for a key, or its reply. In a quorum it does so at some of the nodes.
func (a *actor) makeLate(key string) {
	a.strike(func(m *mix) {
		l := &lateness{key: m.prefix + key, by: clientTimeout*19/20 - a.upTo(clientTimeout/2), ofReply: a.oneIn(2), servers: slices.Clone(m.masters)}
		if m.topology == inQuorum {
			l.servers = l.servers[a.random.IntN(len(l.servers)):]
		}
		a.late = append(a.late, l)
		m.troubled(disturbed, never)
	})
}

// shareValue has each service lock a key with the same chosen value, and one more caller with a generated value. The
// actor's own acquisition is late.
func (a *actor) shareValue() {
	m, key, ctx := a.mix, a.ownKey(), context.Background()
	visit := func(v *actor, opts ...redislock.LockOption) {
		acquire, waits := v.manager.TryLock, v.oneIn(2)
		if waits {
			acquire = v.manager.Acquire
		}
		c := v.claim("Acquire or TryLock", key)
		c.ttl, c.tries, c.chosen = m.scale, !waits, len(opts) > 0
		if l, err := acquire(ctx, key, c.ttl, opts...); v.answered(ctx, c, l, err) {
			v.sleep(pick(v.random, m.pace, clientTimeout))
			v.unlock(c)
		}
	}
	var others sync.WaitGroup
	arrive := func(name string, s *service, opts ...redislock.LockOption) {
		v := m.newActor(key+"/"+name, s, a.random)
		others.Go(func() {
			v.sleep(pick(v.random, m.pace, 2*clientTimeout))
			visit(v, opts...)
		})
	}
	shared := redislock.WithValue("value-of-" + key)
	for _, s := range m.services {
		if s != a.service {
			arrive(s.name, s, shared)
		}
	}
	arrive("rival", pick(a.random, m.services...))
	a.sleep(m.pace)
	a.makeLate(key)
	visit(a, shared)
	others.Wait()
}
