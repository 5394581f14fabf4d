package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

// A bus is what the nodes of a cluster tell each other that they live over: by way of a
// proxy before each of them. As each connects from a host of its own, one can be cut off
// in both directions.
type bus []*proxy

// busPort is how far the port of a node for others is from that for clients.
const busPort = 10000

// sourceOf is the host that the i-th node connects from.
func sourceOf(i int) string { return fmt.Sprint("127.0.0.", 10+i) }

// startBus returns when all nodes know each other by their proxies.
func startBus(servers []*redisserver.Server, seed uint64) (b bus, err error) {
	// First of all: who a connection by a proxy is from could not be told otherwise. Protected mode serves 127.0.0.1 alone.
	for i, server := range servers {
		if err := configure(newAdmin(server.Addr), "config", "set", "bind-source-addr", sourceOf(i), "protected-mode", "no"); err != nil {
			return b, err
		}
	}
	var announced []string
	for _, server := range servers {
		host, port := hostAndPort(server)
		number, err := strconv.Atoi(port)
		if err != nil {
			return b, err
		}
		p, err := startProxy(net.JoinHostPort(host, strconv.Itoa(number+busPort)), seed)
		if err != nil {
			return b, err
		}
		b = append(b, p)
		_, port, _ = net.SplitHostPort(p.addr)
		if err := configure(newAdmin(server.Addr), "config", "set", "cluster-announce-bus-port", port); err != nil {
			return b, err
		}
		announced = append(announced, server.Addr+"@"+port)
	}
	return b, until("all nodes know each other by their proxies", func(ctx context.Context) error {
		for i, server := range servers {
			admin := newAdmin(server.Addr)
			view, err := admin.ClusterNodes(ctx).Result()
			admin.Close()
			if err != nil {
				return err
			}
			for j, addr := range announced {
				if i != j && !strings.Contains(view, addr) {
					return fmt.Errorf("%s does not know %s", server.Addr, addr)
				}
			}
		}
		return nil
	})
}

// cutOff leaves a node alone.
func (b bus) cutOff(node int) {
	for i, p := range b {
		if i == node {
			p.set(weather{refuse: true})
			p.reset()
		} else {
			p.shun(sourceOf(node))
		}
	}
}

func (b bus) heal() {
	for _, p := range b {
		p.heal()
	}
}

func (b bus) close() {
	for _, p := range b {
		p.close()
	}
}

// nodeTimeout is that of the cluster.
const nodeTimeout = time.Second

// cutOff cuts a master off from all other servers, its replica included, until that has its
// place. Clients reach it, and it serves them: for as long as the others may only be slow,
// the node time-out, after which it refuses everything.
func cutOff(e *episode) {
	s := e.site.(*clusterSite)
	if s.bus == nil {
		var err error
		s.bus, err = startBus(s.Servers, e.seed)
		e.must(err)
		for _, p := range s.pairs { // the replicas have connected anew
			e.must(p.follow(1 - p.at))
		}
	}
	i := int(e.below(3))
	p := s.pairs[i]
	victim := p.nodes()[p.at]
	e.count("master cut off", "")
	e.must(p.outlive(false, func(int) error {
		// The replica reaches it by the port for clients, as these do.
		e.undo(victim, "acl", "setuser", replicas, "off")
		_ = victim.tell("client", "kill", "type", "replica")
		s.bus.cutOff(i + 3*p.at)
		began := time.Now()
		e.must(until("the master that is cut off refuses", func(ctx context.Context) error {
			info, err := victim.admin.ClusterInfo(ctx).Result()
			if err == nil && !strings.Contains(info, "cluster_state:fail") {
				err = errors.New("its cluster_state is not fail")
			}
			return err
		}))
		if served := time.Since(began); served < nodeTimeout/2 {
			e.complain("the master that was cut off served for %v only", served)
		}
		return nil
	}, func(int) error {
		s.bus.heal()
		return victim.tell("acl", "setuser", replicas, "on")
	}))
	e.work()
}
