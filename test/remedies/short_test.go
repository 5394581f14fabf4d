package remedies

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// shortTTL is that of the short locks in docs/failover.md.
const shortTTL = 3 * time.Second

// An outcome is what a failover has done to two programs that have long and short locks.
type outcome struct {
	refusedFor time.Duration // from the fault until the rival has a short lock
	twice      bool          // a long or a short lock had two holders
}

// A mix is a setup with Sentinel in which each program has a second manager, for its short locks.
type mix struct {
	setup                // of the servers, and of the managers for long locks
	maxTTL time.Duration // of the second managers
	wanted string        // what the rival locks with its second manager. The holder's long lock is on key, its short one on otherKey
}

// failOver cuts the master off with the holder, who extends both its locks. Then the master dies, or goes on.
func (m mix) failOver(t *testing.T, dies bool) (o outcome) {
	s := sentinel(t, m.setup)
	holder, rival := s.managers(redislock.WithRestartGuard(m.maxTTL), replicas)
	long := take(t, s.holder, key, short)
	brief := take(t, holder, otherKey, shortTTL)
	s.isolate(true)
	began := time.Now()
	require.NoError(t, long.Extend(ctx, s.ttl))
	defer keepExtending(brief, shortTTL)()
	if dies {
		s.cutOffHolder()
		s.master.Kill()
		s.isolate(false)
	}

	second := take(t, rival, m.wanted, shortTTL)
	o.refusedFor = time.Since(began)
	o.twice = bothHeld(map[string]*redislock.Lock{key: long, otherKey: brief}[m.wanted], second)
	t.Logf("short locks were refused for %v", o.refusedFor.Round(100*time.Millisecond))
	// Both managers read the same marker, and the end of the short pause must not end the long one.
	o.twice = o.twice || bothHeld(long, take(t, s.rival, key, s.ttl))
	t.Logf("the long lock was taken after %v; two holders: %v", time.Since(began).Round(100*time.Millisecond), o.twice)
	return o
}

// waitsLong is the stage whose harm is that short locks are refused for the TTL of the long ones.
func (m mix) waitsLong(t *testing.T) bool {
	o := m.failOver(t, true)
	require.False(t, o.twice, "two holders")
	return o.refusedFor >= m.lease()
}

// The harm of these stages is a key with two holders.
func (m mix) masterDies(t *testing.T) bool     { return m.failOver(t, true).twice }
func (m mix) masterIsCutOff(t *testing.T) bool { return m.failOver(t, false).twice }
