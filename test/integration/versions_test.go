package integration

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
)

// During a roll-out, a waiter of a newer version stands between two readers. Its kind is unknown here, however much it
// looks like a reader's, so it gets the key in its turn and alone. An entry that is no member at all stays in the queue.
func TestWaiterOfAnUnknownVersionHoldsAlone(t *testing.T) {
	for _, kind := range []string{"2s1", "1s1+more", "2p1/5", "9z"} {
		inBubble(t, func(t *testing.T, b *bubble) {
			queue := protocol.KeysOf("key").Queue
			line := []*redislock.Lock{acquire(t, b.manager, "key", time.Minute)}
			join := func(l *redislock.Lock) {
				line = append(line, l)
				time.Sleep(100 * time.Millisecond)
			}
			join(b.manager.RLock(ctx, "key", time.Minute))
			join(b.another(t).manager.Lock(ctx, "key", time.Minute))
			join(b.manager.RLock(ctx, "key", time.Minute))

			newer := b.client.ZRangeWithScores(ctx, queue, 1, 1).Val()[0]
			require.Contains(t, newer.Member, ":1x1:")
			require.NoError(t, b.client.ZRem(ctx, queue, newer.Member).Err())
			newer.Member = strings.Replace(newer.Member.(string), ":1x1:", ":"+kind+":", 1)
			require.NoError(t, b.client.ZAdd(ctx, queue, newer).Err())
			_, err := b.server.ZAdd(queue, 1, "no member")
			require.NoError(t, err)

			for turn, l := range line {
				synctest.Wait()
				for i, other := range line {
					require.Equal(t, i <= turn, closed(other.Settled()), "kind %s, turn %d, waiter %d", kind, turn, i)
				}
				require.NoError(t, l.Unlock())
			}
			require.Equal(t, []string{"no member"}, b.client.ZRange(ctx, queue, 0, -1).Val())
		})
	}
}
