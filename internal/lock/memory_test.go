package lock

import (
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// Go allocates memory in size classes, so one more field may cost each lock 32 bytes. Fields that few locks need belong
// in extras.
func TestLockAndRenewalFitTheirSizeClasses(t *testing.T) {
	require.LessOrEqual(t, unsafe.Sizeof(Lock{}), uintptr(384))
	require.LessOrEqual(t, unsafe.Sizeof(renewal{}), uintptr(32))
}

// If equal missed a field, such as a newly added one, a lock could get the options of another.
func TestOptionsThatDifferAreNotShared(t *testing.T) {
	require.True(t, new(LockOptions).equal(new(LockOptions)))
	for name, o := range withEachFieldSet[LockOptions]() {
		require.False(t, o.equal(&noOptions), name)
		require.False(t, noOptions.equal(o), name)
	}
}
