package survey

import (
	"cmp"
	"regexp"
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

var graceInName = regexp.MustCompile(` \(grace (\S+)\)$`)

// BreakGrace returns the grace period that a holder needs to end its processes, and whether it is a "redislock run" or
// "redislock lead". It is told by the holder's note or, as earlier releases keep none for sharers, by its name.
func BreakGrace(p redislock.Party) (time.Duration, bool) {
	text := ""
	if match := graceInName.FindStringSubmatch(p.Owner); match != nil && p.Mode != redislock.Exclusive {
		text = match[1]
	} else if strings.HasPrefix(p.Note["by"], "redislock ") {
		text = cmp.Or(p.Note["grace"], "500ms") // the first release does not tell
	}
	grace, err := time.ParseDuration(text)
	if err != nil || grace < 0 {
		return 0, false
	}
	if grace += killAndRelease; p.Note["by"] == "redislock lead" {
		grace = max(grace, leaderGrace)
	}
	return grace, true
}
