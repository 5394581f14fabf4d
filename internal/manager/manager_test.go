package manager

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

// The table is built once in a process, so no other test of this package may ask for a tag.
func TestSlotTagsAreBuiltWithTheManager(t *testing.T) {
	require.NoError(t, new(Manager).prepare(nil, Errors{}))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	protocol.SlotTag(0)
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(4*protocol.Slots), "the first tag has allocated the table")
}
