package inspect

import (
	"context"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/monitor"
)

// A Home holds what a desk needs from its manager.
type Home struct {
	Monitor  *monitor.Monitor // guards the desk as well
	Context  context.Context  // ends with the manager
	Running  *sync.WaitGroup  // counts the goroutines that Close waits for
	IsClosed func() bool
	Closed   error                          // the error that errands get once the manager is closed
	Clients  func() []redis.UniversalClient // of the servers that have all keys
	ID       string                         // of the manager
	Owner    string                         // the manager's display name; empty: the default
}

// A Desk answers a manager's questions about the state of keys. Callers of its methods hold the monitor.
type Desk struct {
	Home
	runners   []*Runner // one per server; nil until first used
	questions map[questionKey]*question
	directory directory
}
