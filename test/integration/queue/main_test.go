// Package queue tests the line of waiters: order, batching, handovers within and between processes, and polling.
package queue

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }
