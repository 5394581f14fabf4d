package notify

import (
	"math/rand/v2"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// In a cluster every node forwards notices, so one listener serves all keys. But the listener's master may hang while the
// master of a held key is healthy, and breaks the lock. So the listener connects to the master of a held key. If it serves
// keys of other masters too, it pings its own, and moves on when that is silent (G17, G19).

// chooseMaster returns the master for the listener's next connection: that of a key for which a notice may come, or any
// other if the connection to that one has just failed.
func (lis *listener) chooseMaster() *redis.Client {
	const draws = 16
	sender, failed := lis.notifier.senders[lis.source], lis.failedMaster
	lis.master = sender.MasterOf(lis.notifier.keyToProbe())
	for i := 0; i < draws && lis.master == failed && failed != nil; i++ {
		lis.master = sender.MasterOf(protocol.SlotTag(rand.N[uint16](protocol.Slots)))
	}
	return lis.master
}

// dependsOnOtherMaster reports whether a held key may be on another master than the listener's.
func (lis *listener) dependsOnOtherMaster() bool {
	sender := lis.notifier.senders[lis.source]
	if !sender.IsCluster() {
		return false
	}
	for l := range lis.notifier.AllHeld {
		if sender.MasterOf(l.Key) != lis.master {
			return true
		}
	}
	return false
}
