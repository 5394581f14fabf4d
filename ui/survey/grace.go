package survey

import (
	"strings"
	"time"

	"github.com/redislock/redislock"
)

const (
	// killAndRelease is what the command needs beyond its --grace.
	killAndRelease = time.Second

	// leaderGrace is what Break gives any leader.
	leaderGrace = 5 * time.Second
)

// BreakGrace returns the grace period that a holder needs to end its processes, and whether it is a "redislock run" or
// "redislock lead". The holder's note tells both.
func BreakGrace(p redislock.Party) (time.Duration, bool) {
	grace, err := time.ParseDuration(p.Note["grace"])
	if !strings.HasPrefix(p.Note["by"], "redislock ") || err != nil || grace < 0 {
		return 0, false
	}
	if grace += killAndRelease; p.Note["by"] == "redislock lead" {
		grace = max(grace, leaderGrace)
	}
	return grace, true
}
