// Package suite runs one set of tests on every topology and with every kind of client, on real servers.
package suite

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }
