package suite

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// The imitated proxy has no SUBSCRIBE and no CONFIG, and its scripts no TIME.
func TestPollingNeedsFewCommands(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	bare := harness.WithoutTimeInScripts.And(harness.Without("subscribe", "config", "client"))
	tests := []string{
		"AcquireUnlockAgain", "UnlockLetsTheNextIn", "TryLock", "OneManagersOrder", "ManagersOrder", "DeadHolder", "Extend",
		"AutoRenew", "AutoRenewNoticesTheLoss", "Tokens", "ForeignLockers", "Lead", "TryLockAll",
	}
	var log harness.LogBuffer
	options := []redislock.Option{redislock.WithPolling(10 * time.Millisecond), redislock.WithLogger(log.Logger())}
	t.Run("one server", func(t *testing.T) {
		on := &topology{options: options, polls: true, tokens: true}
		on.through(redistest.Start(t), bare)
		on.runOnly(t, tests...)
	})
	t.Run("quorum", func(t *testing.T) {
		on := &topology{options: options, polls: true, tokens: true, majority: 2, build: redislock.NewQuorumManager}
		for range 3 {
			on.through(redistest.Start(t), bare)
		}
		on.runOnly(t, "UnlockLetsTheNextIn", "AutoRenew", "Tokens", "Lead")
	})
	require.NotContains(t, log.String(), "cannot subscribe", "a polling manager expects that")
}

func TestServersWithDifferentScriptSemantics(t *testing.T) {
	harness.SkipIfShort(t)
	harness.Parallel(t)
	for name, server := range map[string]harness.Imitation{
		"Dragonfly has numbers for times and scores": harness.InScripts(`function(call)
  return function(name, ...)
    local reply = call(name, ...)
    if name == 'ZSCORE' and type(reply) == 'string' then return tonumber(reply) end
    local scored = name == 'ZPOPMIN' or select(-1, '', ...) == 'WITHSCORES'
    for i = 1, (scored or name == 'TIME') and #reply or 0 do
      if name == 'TIME' or i % 2 == 0 then reply[i] = tonumber(reply[i]) end
    end
    return reply
  end
end`),
		"Redis 6.0 lacks two options": harness.InScripts(`function(call)
  return function(name, ...)
    for _, arg in ipairs({...}) do
      if arg == 'BYSCORE' or arg == 'GET' then return call('SET', KEYS[1], 1, 'no such option') end
    end
    return call(name, ...)
  end
end`),
	} {
		t.Run(name, func(t *testing.T) {
			redis := redistest.Start(t)
			on := &topology{globalOrder: true, tokens: true}
			on.through(redis, server)
			on.runOnly(t, "ManagersOrder", "DeadWaiters", "ReadersAndWriters", "Permits", "Inspect")
		})
	}
}
