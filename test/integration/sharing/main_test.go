// Package sharing tests read locks, semaphores, sessions, reentry and deadlock detection, alone and combined.
package sharing

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) {
	harness.ChildCommands["work"] = workAsChild
	harness.Main(m)
}
