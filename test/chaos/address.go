package main

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

// virtual is the one address that leads to a master, wherever that is.
const virtual = "127.0.0.1:1"

// addressSite is a master and its replica behind one address, as a name or a load
// balancer is.
type addressSite struct{ pairSite }

func startAddress(options redisserver.Options) (site, error) {
	var servers [2]*redisserver.Server
	for i := range servers {
		args := []string{"--repl-diskless-sync-delay", "0"}
		if i > 0 {
			host, port := hostAndPort(servers[0])
			args = append(args, "--replicaof", host, port)
		}
		var err error
		if servers[i], err = startRecording(options, i, args...); err != nil {
			return nil, err
		}
	}
	servers[1].Args = servers[0].Args
	p, err := newPair(options.Dir, servers[0], servers[1], "")
	if err != nil {
		return nil, err
	}
	p.follows = true
	return addressSite{pairSite{p}}, nil
}

func (s addressSite) reach() reach { return reach{single, []string{virtual}} }

func (s addressSite) addrs() map[string]string {
	return map[string]string{virtual: s.servers[s.at].Addr}
}

// leadTo has new connections led to a server, and the old ones stay where they are,
// or are broken.
func (e *episode) leadTo(addr string, broken bool) {
	for _, proxies := range e.proxies {
		proxies[virtual].leadTo(addr)
		if broken {
			proxies[virtual].reset()
		}
	}
}

// swap has the master and its replica change places. The address still leads to the old master.
func (s addressSite) swap(e *episode) {
	e.count("planned failover", "")
	e.must(s.pair.handOver(func(ctx context.Context, heir int) error {
		host, port := hostAndPort(s.servers[heir])
		return s.pair.master().admin.Do(ctx, "failover", "to", host, port).Err()
	}, nil))
}

func (s addressSite) handOver(e *episode) {
	old := s.at
	s.swap(e)
	// Some of the clients are still connected to the old master, which is a replica now.
	time.Sleep(e.upTo(100 * time.Millisecond))
	e.leadTo(s.servers[s.at].Addr, e.below(2) == 0)
	e.must(s.follow(old))
	e.work()
}

func (s addressSite) kill(e *episode) {
	e.count("kill -9 of the master", "")
	e.must(s.pair.kill(e, s.promote(e)))
	e.work()
}

// promote makes the replica the master. Those who are connected to the old one stay.
func (s addressSite) promote(e *episode) func(heir int) error {
	return func(heir int) error {
		time.Sleep(e.upTo(500 * time.Millisecond))
		if err := s.admins[heir].ReplicaOf(context.Background(), "no", "one").Err(); err != nil {
			return err
		}
		e.leadTo(s.servers[heir].Addr, false)
		return nil
	}
}

func (s addressSite) outlive(e *episode, stands bool) {
	e.must(s.pair.outlive(stands, s.promote(e), func(heir int) error {
		time.Sleep(e.upTo(2 * maxTTL))
		host, port := hostAndPort(s.servers[heir])
		return s.admins[1-heir].ReplicaOf(context.Background(), host, port).Err()
	}))
	e.work()
}

// demotedAtTurns has new waiters come after a failover that breaks no connection. The old master refuses their joins,
// and from that the managers have to learn that their subscriptions are of no use (G4).
func demotedAtTurns(e *episode) {
	s := e.site.(addressSite)
	s.swap(e)
	e.leadTo(s.servers[s.at].Addr, false)
	e.tellWorkers("park")
	e.checkHeard()
	e.openGates()
}

// crossedAtTurns gives the managers a reason for doubt while the answers to their probes are under way, and begins a
// failover before those arrive. The answers say nothing about that doubt, so the managers have to ask again (G4).
func crossedAtTurns(e *episode) {
	s, places := e.site.(addressSite), e.parkedPlaces()
	old, began := s.pair.master(), time.Now()
	e.setWeather(weather{lateScripts: lateBy})
	e.awaitProbes(1, func() { e.tellToProbe(places) })
	e.tellToProbe(places)
	e.undo(old, "client", "pause", patience.Milliseconds(), "write")
	if time.Since(began) >= lateBy { // The managers may have asked the old master again already, and need another reason.
		e.tellWorkers("park")
	}
	e.healNetwork()
	s.swap(e)
	e.leadTo(s.servers[s.at].Addr, false)
	e.undo(old, "client", "unpause")
	e.killConnections("normal", []node{old})
	e.checkHeardWithin(2 * announcedPatience) // A probe that the pause has held up is repeated after 3 s of silence.
	e.openGates()
}
