package queue

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/protocol"
)

// An event causes a recheck if it says that the key was freed, and otherwise changes nothing. No message causes a panic.
func FuzzEvents(f *testing.F) {
	for _, key := range []string{"a", "order:42", "{tag}rest", "a}b{c}d", "{", "}", ":", "\x00", "}\xff{", "a b", "ключ", strings.Repeat("x", 10_000)} {
		f.Add(key, "__keyspace@0__:"+key, "del", uint8(1))
		f.Add(key, "__keyspace@0__:"+key, "set", uint8(noiseLimit))
		f.Add(key, "__keyspace@0__:"+key+"x", "del", uint8(1))
		f.Add(key, "__keyevent@0__:del", key, uint8(1))
	}
	for _, name := range []string{"expired", "evicted", "rename_from", "rename_to", "move_from", "move_to", "DEL", "del ", "", "\x00", "expire"} {
		f.Add("key", "__keyspace@0__:key", name, uint8(20))
	}
	f.Add("key", "__keyspace@1__:key", "del", uint8(1))
	f.Add("key", "__keyspace@0__:", "del", uint8(1))
	f.Fuzz(func(t *testing.T, key, channel, name string, times uint8) {
		synctest.Test(t, func(t *testing.T) { // so that no timer fires meanwhile
			m, l := newOfflineBackend(t, key)
			m.watch(l.line)
			for range times {
				m.Servers[0].events.onKeyEvent(channel, name)
			}
			own := channel == "__keyspace@0__:"+key && times > 0
			frees := name == "expired" || name == "del" || name == "evicted" || name == "rename_from" || name == "move_from"
			require.Equal(t, own && frees, l.status.Acquiring(), "rechecked")
			require.Equal(t, own && frees && times > 1, l.line.recheckAgain, "looks again")
			require.Equal(t, !own || frees || times < noiseLimit, l.line.watched, "watched")
			require.Equal(t, lock.Waiting, l.State())
		})
	})
}

// A lock is granted only by a message that names it. Any other grant that can be decoded is released.
func FuzzGrantToWaiter(f *testing.F) {
	f.Add("key", "1795315007927871 1795315007 927870 7 3 keyvalue")
	f.Add("key", "1795315007927871 1795315007 927870 7 3 keyother")
	f.Add("key", "1795315007927871 1795315007 927870 8 3 keyvalue")
	f.Add("key", "1 9223372035 999999 7 3 keyvalue")
	f.Add("key", "1 0 0 7 3 keyvalue")
	f.Add("key", "1 1 0 7 0 ")
	f.Add("key", "-1 1 0 7 3 keyvalue")
	f.Add("key", "1 1 0 7 3 key")
	f.Add("key", "")
	f.Fuzz(func(t *testing.T, key, message string) {
		m, l := newOfflineBackend(t, key)
		g, err := protocol.DecodeGrant(message)
		m.Servers[0].events.onGrantMessage([]protocol.Grant{g}, err)
		switch pending := m.Servers[0].WithdrawAll(); {
		case err != nil:
			require.Empty(t, pending)
			require.Equal(t, lock.Waiting, l.State())
		case g.Seq == 7 && g.Key == key && g.Value == "value":
			// The clocks are not known yet, so Redis is asked.
			require.Len(t, pending, 1)
			require.Equal(t, opAcquire, pending[0].kind)
			require.Same(t, l, pending[0].ticket)
		case lock.IsChosenValueSeq(g.Seq): // others may hold the key by that value
			require.Empty(t, pending)
			require.Equal(t, lock.Waiting, l.State())
		default:
			require.Len(t, pending, 1)
			require.Equal(t, opRelease, pending[0].kind)
			require.Equal(t, [2]string{g.Key, g.Value}, [2]string{pending[0].ticket.Key, pending[0].ticket.Value})
			require.Equal(t, lock.Waiting, l.State())
		}
	})
}
