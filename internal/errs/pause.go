package errs

import "time"

// Paused returns the error of a call that the restart guard holds back. Programs read the time left with its method
// RetryAfter. It is no HeldError, which they take to mean that somebody else does the work.
func Paused(message string, left time.Duration) error { return &paused{message, left} }

type paused struct {
	message string
	left    time.Duration
}

func (p *paused) Error() string { return p.message }

func (p *paused) RetryAfter() time.Duration { return p.left }
