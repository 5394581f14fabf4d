//go:build !linux

package main

import (
	"io"
	"time"
)

// These let the benchmark compile on other systems, where it only reports errNeedsLinux.

type alarm struct{ io.Closer }

func newAlarm() (alarm, error)          { return alarm{}, errNeedsLinux }
func (alarm) sleep(time.Duration) error { return errNeedsLinux }
func isProxy() bool                     { return false }
