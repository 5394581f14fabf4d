package harness

import (
	"fmt"
	"os"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	lua "github.com/yuin/gopher-lua"
)

// Main is the TestMain of every package. It lets the test binary serve as a child process, which locks as it is told
// on its standard input.
func Main(m *testing.M) {
	if addr := os.Getenv("REDISLOCK_TEST_CHILD"); addr != "" {
		serveAsChild(addr)
		return
	}
	redis.SetLogger(&logging.VoidLogger{}) // of what fails on purpose
	// miniredis makes a new interpreter for each call of a script. With stacks of the default size, that is much of what
	// the tests cost. A script that needs more fails with "registry overflow" or "stack overflow".
	lua.RegistrySize, lua.CallStackSize = 512, 16
	go countStandstills()
	os.Setenv("GODEBUG", os.Getenv("GODEBUG")+",tracebacklabels=1") // see Parallel
	if status := m.Run(); status != 0 {
		os.Exit(status)
	}
	if left := leakedGoroutines(); left != "" {
		fmt.Println("goroutines are left after all tests:\n" + left)
		os.Exit(1)
	}
}

// SkipIfShort leaves a heavy test out of go test -short.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too heavy for -short")
	}
}
