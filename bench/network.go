package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Over loopback a round trip takes some 40 us, over the network of a data centre 0.2 to 1 ms,
// between two of them more. So some scenarios are measured over such ways too; see proxy.

// atRoundTrip returns what a scenario is called where round trips take so much longer.
func atRoundTrip(name string, roundTrip time.Duration) string {
	if roundTrip == 0 {
		return name
	}
	return name + "@" + strconv.FormatFloat(millis(roundTrip), 'g', -1, 64) + "ms"
}

// wayOf returns a scenario's name on loopback, and by how much round trips were longer,
// "" for not at all.
func wayOf(scenario string) (name, roundTrip string) {
	name, roundTrip, _ = strings.Cut(scenario, "@")
	return name, roundTrip
}

// over returns the scenario as it is where round trips take so much longer.
func (s scenario) over(roundTrip time.Duration) scenario {
	s.name, s.roundTrip, s.use.far = atRoundTrip(s.name, roundTrip), roundTrip, roundTrip > 0
	return s
}

// The round trips that are added: that within a data centre, and that between zones.
const (
	near = time.Millisecond
	far  = 2300 * time.Microsecond
)

// usualWays are the scenarios that are measured over a network unless the flag -round-trip says otherwise, by libraries
// and by the plainest floors.
var usualWays = []struct {
	roundTrip time.Duration
	rounds    int
	scenarios []string // by name or kind
}{
	{near, 3, []string{
		serviceName(lightRate),
		"uncontended/1", "uncontended/16", "uncontended/256", "contended/1x64", "contended/8x8", "contended/16x1",
		"contended/8x8-shuffled", "keys/64x4", "permits/5of16", "quorum/16", "quorum/4x4", "cluster/16", "cluster/8x8",
	}},
	{far, defaultRounds, []string{string(ofService)}},
	{far, 3, append([]string{"contended/8x8", "contended/16x1"}, uncontendedAt(0)...)},
}

// uncontendedAt returns the names of the scenarios with a key for each goroutine.
func uncontendedAt(roundTrip time.Duration) (names []string) {
	for _, n := range goroutines {
		names = append(names, atRoundTrip(fmt.Sprint("uncontended/", n), roundTrip))
	}
	return names
}

// plotted are the scenarios that are drawn over the round trip.
var plotted = []string{"uncontended/16", "contended/8x8"}

// onTheWay returns the scenarios for each of the round trips, or if there are none, those on
// loopback and the usual ones.
func onTheWay(all []scenario, roundTrips []time.Duration, quick bool) (some []scenario) {
	for _, roundTrip := range roundTrips {
		for _, s := range all {
			some = append(some, s.over(roundTrip))
		}
	}
	if len(roundTrips) > 0 {
		return some
	}
	some = slices.Clone(all)
	for _, way := range usualWays {
		if quick && way.roundTrip != far {
			continue
		}
		for _, s := range all {
			if !slices.Contains(way.scenarios, s.name) && !slices.Contains(way.scenarios, string(kindOf(s.name))) {
				continue
			}
			takes := s.takes
			s.takes = func(c contender) bool {
				return takes(c) && (plain(c) || c.only != "")
			}
			s = s.over(way.roundTrip)
			s.rounds = way.rounds
			some = append(some, s)
		}
	}
	return some
}

// parseRoundTrips reads a list such as "0,0.2ms,1ms".
func parseRoundTrips(list string) (all []time.Duration, err error) {
	for one := range strings.SplitSeq(list, ",") {
		if one == "" {
			continue
		}
		d, err := time.ParseDuration(one)
		if err != nil || d < 0 {
			return nil, fmt.Errorf("-round-trip: %q is no time", one)
		}
		all = append(all, d)
	}
	return all, nil
}

// A way is the network to one server: a proxy in a process of its own, so that the client's
// CPU time is the client's.
type way struct {
	roundTrip time.Duration
	addr      string // the same whenever it is open
	server    string
	cmd       *exec.Cmd
}

// openWay opens a way to a server.
func openWay(roundTrip time.Duration, server string) (w *way, err error) {
	for range 20 {
		// Below the ports that Linux gives to outgoing connections, so that nobody takes
		// it while the way is closed.
		port := 10_000 + rand.IntN(22_768)
		w = &way{roundTrip: roundTrip, addr: fmt.Sprint("127.0.0.1:", port), server: server}
		if err = w.open(); err == nil {
			return w, nil
		}
	}
	return nil, err
}

// jitter is the share of the mean round trip that varies at random: see proxy.
const jitter = 0.3

// proxyCommand is the first argument of a process that is a proxy.
const proxyCommand = "proxy"

func (w *way) open() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	w.cmd = exec.Command(program, proxyCommand, w.roundTrip.String(), w.addr, w.server)
	w.cmd.Stderr = os.Stderr
	if _, err := w.cmd.StdinPipe(); err != nil { // the proxy ends with it, and so with this process
		return err
	}
	stdout, err := w.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := w.cmd.Start(); err != nil {
		return err
	}
	if said, _ := bufio.NewReader(stdout).ReadString('\n'); said != "ready\n" {
		w.close()
		return fmt.Errorf("the proxy on %s does not begin: %s", w.addr, said)
	}
	return nil
}

// close breaks all connections; new ones are refused.
func (w *way) close() {
	_ = w.cmd.Process.Kill()
	_ = w.cmd.Wait()
}

// addWays puts a proxy before each server. Those of a cluster tell their clients, and each
// other, where they are to be found: the cluster's own bus is not delayed.
func (s *site) addWays(roundTrip time.Duration) error {
	s.roundTrip = roundTrip
	if roundTrip == 0 {
		return nil
	}
	for _, one := range s.servers {
		w, err := openWay(roundTrip, one.Addr)
		if err != nil {
			return err
		}
		s.ways = append(s.ways, w)
	}
	if s.on != cluster {
		return nil
	}
	ctx := context.Background()
	for i, one := range s.servers {
		_, port, _ := net.SplitHostPort(s.ways[i].addr)
		if err := one.admin.ConfigSet(ctx, "cluster-announce-port", port).Err(); err != nil {
			return err
		}
	}
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		told := 0
		for _, one := range s.servers {
			nodes, err := one.admin.ClusterNodes(ctx).Result()
			if err != nil {
				return err
			}
			for _, addr := range s.addrs() {
				if strings.Contains(nodes, addr+"@") {
					told++
				}
			}
		}
		if told == len(s.servers)*len(s.servers) {
			return nil
		}
		if time.Now().After(deadline) {
			return errors.New("the cluster does not tell where its proxies are")
		}
	}
}

// ping returns how long a round trip takes to the first of the servers: the median of a few.
func (s *site) ping() (time.Duration, error) {
	conn, err := net.Dial("tcp", s.addrs()[0])
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	answers := bufio.NewReader(conn)
	var took []time.Duration
	for range 11 {
		began := time.Now()
		if _, err := conn.Write([]byte("PING\r\n")); err != nil {
			return 0, err
		}
		if _, err := answers.ReadString('\n'); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return percentile(took, 50), nil
}
