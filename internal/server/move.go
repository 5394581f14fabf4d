package server

import (
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/pipeline"
)

// movePollInterval is how long MoveDetector.Poll waits before it checks the client's pools.
const movePollInterval = 200 * time.Millisecond

// A MoveDetector detects that a client may have moved to another server, as it does when Sentinel names a new master.
// go-redis neither announces such a move nor moves its subscriptions, but it closes its other connections. So the
// detector reads the statistics of the client's pools, which costs Redis nothing.
//
// The zero MoveDetector never detects a move. A MoveDetector is guarded by the manager's mutex.
type MoveDetector struct {
	base      *base.Base
	client    redis.UniversalClient
	needsPoll bool       // the client may follow Sentinel, and so move although no request has failed
	timer     base.Timer // runs the next poll
	closed    uint32     // how many connections the client had closed at the last check
}

// Init prepares the detector for a client. It is called without the mutex.
func (d *MoveDetector) Init(b *base.Base, client redis.UniversalClient, onPoll func(moved bool)) {
	o, cluster := pipeline.OptionsOf(client)
	choosesMasters := cluster != nil && cluster.ClusterSlots != nil // as Sentinel's cluster client does
	d.base, d.client, d.needsPoll = b, client, o == nil || goredis.IsSentinel(o) || choosesMasters
	d.timer.Init(&b.Mu, func() { d.Detect(onPoll) })
}

// Detect reads whether the client has closed connections since the last check, and calls f with the result and with the
// mutex held. The statistics are read after UnlockAndRun, because a wrapped client may run a user's code.
func (d *MoveDetector) Detect(f func(moved bool)) {
	if d.client == nil {
		f(false)
		return
	}
	d.base.Mu.Later(func() {
		var closed uint32
		for _, pool := range goredis.Pools(d.client) {
			closed += pool.StaleConns
		}
		d.base.Mu.Lock()
		defer d.base.Mu.UnlockAndRun()
		moved := closed != d.closed
		d.closed = closed
		f(moved)
	})
}

// Poll calls Detect with onPoll after a short delay, unless a poll is scheduled or the client does not follow Sentinel.
func (d *MoveDetector) Poll() {
	if d.needsPoll {
		d.timer.Arm(movePollInterval)
	}
}
