package partitions

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// partitionLasts leaves time for a failover, the guard's pause, and grants by the new master.
const partitionLasts = ttl + 20*time.Second

// A fault chooses its machines by their roles, so that a seed means the same whichever replica a failover has promoted.
type fault struct {
	name  string
	lasts time.Duration
	begin func(*testing.T) (end func())
}

// partition puts the machines with the chosen roles on the first program's side, and all others on the second's.
func partition(s *site, chosen func(role) bool) fault {
	var roles [2][]role
	for _, r := range s.roles() {
		if chosen(r) {
			roles[0] = append(roles[0], r)
		} else {
			roles[1] = append(roles[1], r)
		}
	}
	return fault{fmt.Sprintf("partition %v | %v", roles[0], roles[1]), partitionLasts, func(t *testing.T) func() {
		var sides [2][]string
		for side := range sides {
			sides[side] = []string{programIPs[side]}
			for _, r := range roles[side] {
				sides[side] = append(sides[side], (*r.machine).ip)
			}
		}
		return cut(t, sides)
	}}
}

func randomPartition(rng *rand.Rand, s *site) fault {
	return partition(s, func(role) bool { return rng.IntN(2) == 0 })
}

// masterCutOff leaves the first master with the first program and at most one Sentinel, so that the other side replaces it.
func masterCutOff(rng *rand.Rand, s *site) fault {
	minority := []*machine{s.shards[0][0]}
	if len(s.sentinels) > 0 {
		minority = append(minority, s.sentinels[rng.IntN(len(s.sentinels))])
	}
	return partition(s, func(r role) bool { return slices.Contains(minority, *r.machine) })
}

// randomCrash hits a master at least every other time. That may be back before a failover, and without its keys.
func randomCrash(rng *rand.Rand, s *site) fault {
	roles := s.roles()
	r := roles[rng.IntN(len(roles))]
	if rng.IntN(2) == 0 {
		r = roles[rng.IntN(len(s.shards))]
	}
	lasts := time.Duration(rng.IntN(12)) * time.Second
	return fault{fmt.Sprintf("crash of %v for %v", r, lasts), lasts, func(t *testing.T) func() {
		m := *r.machine
		m.kill()
		return func() { m.start(t) }
	}}
}
