//go:build unix

package main

import (
	"errors"
	"time"

	"github.com/redislock/redislock"
	"github.com/spf13/pflag"
)

// polling is the value of --poll, the interval of WithPolling. It is 0 if callers wait in the queue.
type polling struct{ duration }

var errInterval = errors.New("must be from 1ms to 1h, such as 100ms")

func (p *polling) flag(flags *pflag.FlagSet, help string) { flags.Var(p, "poll", help) }

func (p *polling) Set(text string) error {
	if err := p.duration.Set(text); err != nil {
		return err
	}
	if d := time.Duration(p.duration); d < time.Millisecond || d > time.Hour {
		return errInterval
	}
	return nil
}

func (p *polling) on() bool { return p.duration > 0 }

// with returns a manager's options, and the one for polling if that is on.
func (p *polling) with(opts ...redislock.Option) []redislock.Option {
	if p.on() {
		return append(opts, redislock.WithPolling(time.Duration(p.duration)))
	}
	return opts
}
