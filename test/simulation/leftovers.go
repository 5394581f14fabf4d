package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/testsupport/inside"
)

// idleWithin is how long after its last call has ended a manager may keep something of it: the longest lease, and the
// time that it takes to notice a connection that has gone silent.
const idleWithin = 5 * time.Minute

// awaitIdle checks, before Close, that nothing of the calls is left in the managers' memory or subscribed to in Redis.
// All calls have ended, and the network has healed.
func (n *network) awaitIdle(processes []*process) {
	for pause, began := time.Second, time.Now(); ; pause *= 2 {
		var left []string
		for _, p := range processes {
			left = append(left, n.leftoversOf(p)...)
		}
		if len(left) == 0 {
			return
		}
		if time.Since(began) > idleWithin {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.story.violation("G9: left %v after the last call: %s", idleWithin, strings.Join(left, ", "))
			return
		}
		time.Sleep(pause)
	}
}

// leftoversOf returns nothing for a process that is gone or closed.
func (n *network) leftoversOf(p *process) (left []string) {
	m := inside.Of(p.manager)
	if m.IsStopping() {
		return nil
	}
	for _, what := range m.Leftovers() {
		left = append(left, fmt.Sprintf("%s keeps the %s", p, what))
	}
	if stats := p.manager.Stats(); stats.Held+stats.Waiting > 0 {
		left = append(left, fmt.Sprintf("%s holds %d locks and waits for %d", p, stats.Held, stats.Waiting))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		for channel := range c.subs {
			if c.process == p && !c.gone && !c.upDead && strings.HasPrefix(channel, "__keyspace@") {
				left = append(left, fmt.Sprintf("%s is subscribed to %s", p, channel))
			}
		}
	}
	slices.Sort(left)
	return left
}
