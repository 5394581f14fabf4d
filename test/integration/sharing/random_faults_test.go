package sharing

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// G14, G15: whatever happens to connections and holders, locks that exclude each other are never held together, and
// when all is well again the key is free.
func TestSharedLocksThroughFaults(t *testing.T) {
	harness.SkipIfShort(t)
	three := harness.Trouble{Processes: 3, Callers: []int{0, 1, 2, 0, 1, 2, 0, 1, 2, 0, 1, 2}, Lasts: 20 * time.Second, Every: 500, Deaf: 2000, Fewest: 20}
	for seed := range uint64(harness.Rounds(4)) {
		three.GoThrough(t, seed, func(m *redislock.LockManager, random *rand.Rand) *harness.Holding {
			within, cancel := context.WithTimeout(ctx, time.Duration(1+random.IntN(3000))*time.Millisecond)
			x := &harness.Holding{Weight: 1}
			var l *redislock.Lock
			var err error
			switch ttl := time.Duration(1+random.IntN(3)) * time.Second; random.IntN(3) {
			case 0:
				l, err = m.Acquire(within, "key", ttl)
			case 1:
				l = m.RLock(within, "key", ttl)
				err = l.Wait().Err
			default:
				x.Weight = 1 + random.Int64N(3)
				l, err = m.Semaphore("key", 5).Acquire(within, x.Weight, ttl)
			}
			cancel()
			if err != nil {
				return nil
			}
			x.Mode, x.Token, x.From = l.Mode(), l.Token(), time.Now()
			time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
			if random.IntN(4) == 0 {
				_ = l.Extend(ctx, time.Second)
			}
			return x.Finish(l, random, 20)
		})
	}
}
