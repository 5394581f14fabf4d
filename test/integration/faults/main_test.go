// Package faults tests lost, late and refused requests, silent connections, and servers that freeze or restart.
package faults

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }
