package goredis

import (
	"fmt"

	"github.com/redis/go-redis/v9"
)

// minor is the minor version of the go-redis 9 that the program is built with. It is 0 if the version has another form, and
// go-redis then counts as the oldest.
var minor = minorOf(redis.Version())

func minorOf(version string) (minor int) {
	_, _ = fmt.Sscanf(version, "9.%d", &minor)
	return minor
}

// SharesReloads reports whether a cluster client lets all callers wait for one reload of its masters, as it does from 9.24
// on. Such a client also ends a reload with its context, where an earlier one goes on to fail a request at each node.
//
// It prevents a reload that waits for a vanished node from holding up the next. If go-redis stops sharing reloads, they are
// cancelled needlessly. No version makes it needless.
func SharesReloads() bool { return minor >= 24 }
