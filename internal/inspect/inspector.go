package inspect

import (
	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/calls"
)

// An Inspector queries Redis for the state of keys. Callers of its methods hold the mutex.
type Inspector struct {
	base      *base.Base
	owner     string          // the manager's display name; empty: the default
	senders   []*calls.Sender // one per server
	queries   map[queryKey]*query
	directory directory
}

// Init prepares an empty inspector. Each sender leads to a server, or a cluster, that has all keys.
func (ins *Inspector) Init(b *base.Base, owner string, senders []*calls.Sender) {
	ins.base, ins.owner, ins.senders = b, owner, senders
	ins.queries, ins.directory.lookups = make(map[queryKey]*query), make(map[string][]func())
}
