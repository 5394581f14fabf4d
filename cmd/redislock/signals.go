//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
)

// ending lists the signals with which people and service managers ask a process to exit.
var ending = []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM}

// A switchboard forwards signals to the running command. While no command runs, a signal ends the wait for the lock.
//
// Invariant: a termination signal either reaches the command or prevents it from starting.
type switchboard struct {
	stop     context.CancelCauseFunc
	incoming chan os.Signal
	done     chan struct{} // closed when its goroutine has ended

	mu    sync.Mutex
	group *group // the running command
	asked error  // an exit, once somebody has asked this process to end
}

// withCommand lists the signals that matter, in addition to ending, when a command is run. SIGTSTP would stop this
// process, and with it the lock's renewal, but not the command, so it is caught and dropped.
var withCommand = []syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCHLD, syscall.SIGTSTP}

// openSwitchboard returns a context that ends, with an exit as its cause, when the process is
// asked to end while no command runs.
func openSwitchboard(parent context.Context, more ...syscall.Signal) (context.Context, *switchboard) {
	ctx, stop := context.WithCancelCause(parent)
	s := &switchboard{stop: stop, incoming: make(chan os.Signal, 16), done: make(chan struct{})}
	for _, sig := range slices.Concat(ending, more) {
		if !signal.Ignored(sig) { // an ignored signal (as under nohup) stays ignored, for the command too
			signal.Notify(s.incoming, sig)
		}
	}
	go s.serve()
	return ctx, s
}

// serve delivers signals until close is called, which waits for it.
func (s *switchboard) serve() {
	defer close(s.done)
	for sig := range s.incoming {
		s.deliver(sig.(syscall.Signal))
	}
}

func (s *switchboard) close() {
	signal.Stop(s.incoming)
	close(s.incoming)
	<-s.done
	s.stop(nil)
}

func (s *switchboard) deliver(sig syscall.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range ending {
		if sig == e && s.asked == nil {
			s.asked = &exit{codeSignal + int(sig), fmt.Errorf("ended by signal: %s", sig)}
		}
	}
	switch {
	case sig == syscall.SIGTSTP:
	case sig == syscall.SIGCHLD:
		// Resume a command that Ctrl-Z has stopped. It would keep the lock, and nobody else could resume it, because
		// the shell is waiting for this process.
		if s.group != nil && s.group.terminal {
			_ = s.group.signal(syscall.SIGCONT)
		}
	case s.group != nil:
		_ = s.group.signal(sig)
	case s.asked != nil:
		s.stop(s.asked)
	}
}

// connect starts a command that gets the signals from now on, unless the process has been asked
// to end.
func (s *switchboard) connect(start func() (*group, error)) (*group, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asked != nil {
		return nil, s.asked
	}
	g, err := start()
	if err == nil {
		s.group = g
	}
	return g, err
}

// disconnect is called when the command has ended.
func (s *switchboard) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.group = nil
	if s.asked != nil {
		s.stop(s.asked)
	}
}
