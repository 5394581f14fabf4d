package harness

import (
	"os"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	lua "github.com/yuin/gopher-lua"
)

// countStandstills is started by Main.
func countStandstills() {
	for {
		before := time.Now()
		time.Sleep(5 * time.Millisecond)
		if time.Since(before) > 55*time.Millisecond {
			Standstills.Add(1)
		}
	}
}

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
	os.Exit(m.Run())
}
