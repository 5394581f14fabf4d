// Package events tests what holders, leaders and operators are told: notices, keyspace events, observers and logs.
package events

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }
