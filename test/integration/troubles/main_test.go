// Package troubles crosses every public call that talks to Redis with every trouble, on every topology. Where a plain
// Do succeeds, every call succeeds within its documented time, nothing stays taken needlessly, and holders are told.
//
// It runs in fake time, with the real go-redis. The servers, the cluster and the network are imitations. One cell is
//
//	go test ./integration/troubles -run 'TestTroubles/cluster/stopped/^Inspect$'
package troubles

import (
	"testing"

	"github.com/redislock/redislock/test/integration/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
