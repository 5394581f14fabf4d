package protocol

import "github.com/redislock/redislock/internal/mode"

// Reader is the sharing mode, weight and kind of every read lock.
var Reader = &mode.Sharing{Mode: mode.Shared, Weight: 1, Kind: KindOfReader}

// Permits returns the sharing of a lock that takes weight permits out of limit.
func Permits(weight, limit int64) *mode.Sharing {
	return &mode.Sharing{Mode: mode.Permits, Weight: weight, Limit: limit, Kind: KindOfPermits(weight, limit)}
}
