package queue

import (
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// Go allocates memory in size classes, so one more field may cost each waiter or key 16 bytes or more.
func TestTicketAndLineStayWithinTheirSizeLimits(t *testing.T) {
	require.LessOrEqual(t, unsafe.Sizeof(ticket{}), uintptr(64))
	require.LessOrEqual(t, unsafe.Sizeof(line{}), uintptr(224))
}
