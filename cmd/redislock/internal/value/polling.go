//go:build unix

package value

import (
	"errors"
	"time"

	"github.com/redislock/redislock"
	"github.com/spf13/pflag"
)

// Polling is the value of --poll, the interval of WithPolling. It is 0 if callers wait in the queue.
type Polling struct{ duration }

var ErrInterval = errors.New("must be from 1ms to 1h, such as 100ms")

func (p *Polling) Flag(flags *pflag.FlagSet, help string) { flags.Var(p, "poll", help) }

func (p *Polling) Set(text string) error {
	if err := p.duration.Set(text); err != nil {
		return err
	}
	if d := time.Duration(p.duration); d < time.Millisecond || d > time.Hour {
		return ErrInterval
	}
	return nil
}

func (p *Polling) On() bool { return p.duration > 0 }

// With returns a manager's options, and the one for polling if that is on.
func (p *Polling) With(opts ...redislock.Option) []redislock.Option {
	if p.On() {
		return append(opts, redislock.WithPolling(time.Duration(p.duration)))
	}
	return opts
}
