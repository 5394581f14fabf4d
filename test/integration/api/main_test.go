// Package api tests each call and option of an exclusive lock: results, errors, leases, limits and shutdown.
package api

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }
