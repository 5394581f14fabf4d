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
