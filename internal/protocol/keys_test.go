package protocol

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var OddKeys = []string{
	"a", "order:42", "{tag}", "{tag}rest", "be{tag}fore", "{", "}", "{}", "}{", "{}a", "a{}b", "a{}{b}", "{a{b}c}",
	"a{b", "a}b", "{}{}", "{{}", "{}}", "a}b{c}d", "a{b}c}d{e}", ":", "::", ":{a}", "{a}:", "\x00", "{\x00}", "}\xff{",
	" ", "a b", "ключ", strings.Repeat("x", 10_000), strings.Repeat("}", 300),
}

func TestSlotOfMatchesRedis(t *testing.T) {
	// The slots come from CLUSTER KEYSLOT of Redis 7.0.
	for key, slot := range map[string]uint16{
		"123456789": 12739, "foo": 12182, "{user1000}.following": 3443, "user1000": 3443, "foo{}{bar}": 8363,
		"foo{{bar}}zap": 4015, "{bar": 4015, "": 0,
	} {
		require.Equal(t, slot, SlotOf(key), "%q", key)
	}
}

func TestSideKeysShareTheSlotOfTheLock(t *testing.T) {
	for _, key := range OddKeys {
		checkKeys(t, key)
	}
}

func checkKeys(t *testing.T, key string) {
	t.Helper()
	k := KeysOf(key)
	require.Equal(t, key, k.Lock)
	require.Equal(t, SlotOf(key), SlotOf(k.Queue), "%q and %q", key, k.Queue)
	require.Equal(t, SlotOf(key), SlotOf(k.Shortest), "%q and %q", key, k.Shortest)
	require.Equal(t, SlotOf(key), SlotOf(k.Skipped), "%q and %q", key, k.Skipped)
	require.Equal(t, SlotOf(key), SlotOf(AboutOf(key)), "%q and %q", key, AboutOf(key))
	require.Equal(t, SlotOf(key), SlotOf(resumedOf(key, "{value}")), "%q and %q", key, resumedOf(key, "{value}"))
	require.True(t, strings.HasPrefix(k.Queue, Reserved))
	require.True(t, strings.HasPrefix(k.Shortest, Reserved))
}

func TestNoTwoKeysShareASideKey(t *testing.T) {
	owners := make(map[string]string)
	claim := func(key string) {
		k := KeysOf(key)
		for _, side := range []string{k.Queue, k.Shortest, k.Skipped, AboutOf(key)} {
			if owner, taken := owners[side]; taken && owner != key {
				t.Fatalf("%q and %q share %q", owner, key, side)
			}
			owners[side] = key
		}
	}
	// All short strings over the characters that matter.
	var grow func(key string)
	grow = func(key string) {
		if key != "" {
			claim(key)
		}
		if len(key) < 6 {
			for _, c := range "{}:1" {
				grow(key + string(c))
			}
		}
	}
	grow("")
	for _, key := range OddKeys {
		claim(key)
		claim("{" + key + "}")
		claim(":" + key)
	}
}

// Tags are part of the names in Redis, so all versions of the library have to choose the same ones.
func TestEverySlotHasATag(t *testing.T) {
	seen := make(map[uint16]bool)
	for n := 1; len(seen) < Slots; n++ {
		tag := strconv.Itoa(n)
		if slot := SlotOf("{" + tag + "}}any{thing}"); !seen[slot] {
			seen[slot] = true
			require.Equal(t, tag, SlotTag(slot))
		}
	}
}

// In a cluster, a slot's fence and grant channels hash to that slot, and no two slots share one.
func TestSharedNamesHashToTheirSlot(t *testing.T) {
	seen := make(map[string]bool)
	for number := range uint16(Slots) {
		fence, grants, probe := SharedNames(SlotTag(number))
		for _, name := range []string{fence, grants + "manager", probe, SlotTag(number)} {
			require.Equal(t, number, SlotOf(name), name)
			require.False(t, seen[name], name)
			seen[name] = true
		}
	}
	fence, grants, _ := SharedNames("")
	require.Equal(t, []string{FenceKey, GrantChannel}, []string{fence, grants})
}

func FuzzKeys(f *testing.F) {
	for _, key := range OddKeys {
		f.Add(key, key+"}")
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		if a == "" || b == "" {
			return // such a lock key is refused earlier
		}
		checkKeys(t, a)
		if a != b && KeysOf(a).Queue == KeysOf(b).Queue {
			t.Fatalf("%q and %q share %q", a, b, KeysOf(a).Queue)
		}
	})
}
