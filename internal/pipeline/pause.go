package pipeline

import "time"

const (
	MinPause = 100 * time.Millisecond
	MaxPause = 10 * time.Second
)

// NextPause returns how long to wait after a failure, given the pause after the previous one.
func NextPause(pause time.Duration) time.Duration { return min(max(2*pause, MinPause), MaxPause) }
