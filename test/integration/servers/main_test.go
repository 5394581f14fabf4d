// Package servers tests what depends on the deployment: ACLs, Cluster, Sentinel, replicas and managed services.
package servers

import (
	"context"
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

var ctx = context.Background()

func TestMain(m *testing.M) { harness.Main(m) }
