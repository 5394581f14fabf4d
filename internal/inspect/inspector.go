package inspect

import (
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
)

// An Inspector queries Redis for the state of keys. Callers of its methods hold the mutex.
type Inspector struct {
	base      *base.Base
	owner     string    // the manager's display name; empty: the default
	runners   []*Runner // one per server
	queries   map[queryKey]*query
	directory directory
	muted     bool
}

// Init prepares an empty inspector. Each client leads to a server, or a cluster, that has all keys.
func (ins *Inspector) Init(b *base.Base, owner string, clients []redis.UniversalClient) {
	ins.base, ins.owner = b, owner
	for _, client := range clients {
		c, _ := client.(cluster)
		ins.runners = append(ins.runners, &Runner{inspector: ins, client: client, cluster: c, masters: make(map[*redis.Client]*Runner)})
	}
}

// Runners returns a Runner for each client.
func (ins *Inspector) Runners() []*Runner { return ins.runners }

// Mute fails all calls, as if the manager were closed. It is for tests.
func (ins *Inspector) Mute() { ins.muted = true }

func (ins *Inspector) isClosed() bool { return ins.muted || ins.base.Closed() }
