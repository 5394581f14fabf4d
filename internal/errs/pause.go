package errs

import (
	"errors"
	"time"
)

// Paused returns the error of a call that the restart guard holds back. Programs read the time left with its method
// RetryAfter. It is no HeldError, which they take to mean that somebody else does the work.
func Paused(message string, left time.Duration) error { return &paused{message, left} }

// IsPaused reports whether an error of Paused is among the causes of err.
func IsPaused(err error) bool { return errors.As(err, new(*paused)) }

type paused struct {
	message string
	left    time.Duration
}

func (p *paused) Error() string { return p.message }

func (p *paused) RetryAfter() time.Duration { return p.left }
