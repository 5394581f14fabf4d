//go:build unix

package supervise

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
)

// ending lists the signals with which people and service managers ask a process to exit.
var ending = []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM}

// withCommand lists the signals that matter, in addition to ending, when a command is run. The last three would stop
// this process, and with it the lock's renewal, but not the command.
var withCommand = []syscall.Signal{
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGCHLD, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU,
}

// A Switchboard forwards signals to the running command. While no command runs, a signal ends the wait for the lock.
//
// Invariant: a termination signal either reaches the command or prevents it from starting.
type Switchboard struct {
	stop     context.CancelCauseFunc
	incoming chan os.Signal
	done     chan struct{} // closed when its goroutine has ended
	printer  *output.Printer

	mu    sync.Mutex
	group *group // the running command
	asked error  // an exit, once somebody has asked this process to end

	// stoppedBy has the signals that were received and that systemd counts as a clean stop. It is complete after Close.
	stoppedBy map[syscall.Signal]bool
}

// caught says where each signal of this process goes.
var caught = struct {
	sync.Mutex
	by map[syscall.Signal]chan os.Signal
}{by: make(map[syscall.Signal]chan os.Signal)}

// OpenSwitchboard returns a context that ends, with an exit as its cause, when the process is
// asked to end while no command runs.
func OpenSwitchboard(parent context.Context, p *output.Printer, more ...syscall.Signal) (context.Context, *Switchboard) {
	ctx, stop := context.WithCancelCause(parent)
	s := &Switchboard{
		stop: stop, incoming: make(chan os.Signal, 64), done: make(chan struct{}),
		printer: p, stoppedBy: make(map[syscall.Signal]bool),
	}
	caught.Lock()
	defer caught.Unlock()
	for _, sig := range slices.Concat(ending, more) {
		// An ignored SIGHUP (as under nohup) or SIGINT stays ignored, for the command too. Most others do not, because
		// Go catches them: the command gets the default action for SIGPIPE, although systemd ignores it for services.
		if !signal.Ignored(sig) {
			caught.by[sig] = s.incoming
			signal.Notify(s.incoming, sig)
		}
	}
	go s.serve()
	return ctx, s
}

// serve delivers signals until Close is called, which waits for it.
func (s *Switchboard) serve() {
	defer close(s.done)
	for sig := range s.incoming {
		s.deliver(sig.(syscall.Signal))
	}
}

// Close stops catching signals. Only then does it wait for unwritten warnings, so that a signal can end that wait.
func (s *Switchboard) Close() {
	caught.Lock()
	if caught.by[syscall.SIGTTOU] != nil {
		signal.Ignore(syscall.SIGTTOU) // see deliver
	}
	clear(caught.by)
	signal.Stop(s.incoming)
	caught.Unlock()
	close(s.incoming)
	<-s.done
	s.stop(nil)
	s.printer.Flush()
}

// WasStoppedBy reports whether this process has received sig, and is to die of it. s may be nil.
func (s *Switchboard) WasStoppedBy(sig syscall.Signal) bool { return s != nil && s.stoppedBy[sig] }

func (s *Switchboard) deliver(sig syscall.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.group
	s.stoppedBy[sig] = sig == syscall.SIGHUP || sig == syscall.SIGINT || sig == syscall.SIGTERM
	switch {
	case sig == syscall.SIGTSTP:
	case sig == syscall.SIGTTIN || sig == syscall.SIGTTOU:
		if (g == nil || !g.console.reclaim()) && sig == syscall.SIGTTOU {
			// After stty tostop, a write from the background is repeated until the signal is ignored.
			ignoring(sig, func() { time.Sleep(10 * time.Millisecond) })
		}
	case sig == syscall.SIGCHLD:
		if g != nil && g.console.commandHasIt() { // it may have handled Ctrl-Z, and stopped itself afterwards
			_ = g.signal(syscall.SIGCONT)
		}
	case !slices.Contains(ending, sig):
		if g != nil {
			g.forward(sig)
		}
	case g == nil:
		s.ask(sig)
		s.stop(s.asked)
	default:
		// Daemons reload at SIGHUP and dump their stacks at SIGQUIT. If they exit instead, so does this process.
		if sig == syscall.SIGINT || sig == syscall.SIGTERM {
			s.ask(sig)
		}
		g.forward(sig)
		g.forward(syscall.SIGCONT) // a stopped process would never see it
	}
}

// forward passes a signal on to the command's process group, or to the command alone.
func (g *group) forward(sig syscall.Signal) {
	succeeded := g.succeeded()
	if sig == syscall.SIGINT && g.hasExited() {
		g.missedSIGINT.Store(true)
	}
	if sig == syscall.SIGINT || sig == syscall.SIGTERM || succeeded && slices.Contains(ending, sig) {
		g.stopSignal.Store(int32(sig))
	}
	switch {
	case succeeded && !g.ending.Load():
		// Only leftovers would get it. If it killed them, they would seem to have finished their work.
		if slices.Contains(ending, sig) {
			g.interrupted.Store(true)
		}
	case g.singleChild:
		_ = g.cmd.Process.Signal(sig) // fails once the command has exited
	default:
		g.console.forwarding(sig)
		_ = g.signal(sig)
	}
}

func (s *Switchboard) ask(sig syscall.Signal) {
	if s.asked == nil {
		s.asked = &exit.Error{Code: exit.Signal + int(sig), Err: fmt.Errorf("ended by signal: %s", sig), Signal: sig, Usual: true}
	}
}

func (s *Switchboard) wasAsked() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asked != nil
}

// connect starts a command that gets the signals from now on, unless the process has been asked
// to end.
func (s *Switchboard) connect(start func() (*group, error)) (*group, error) {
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
func (s *Switchboard) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.group = nil
	if s.asked != nil {
		s.stop(s.asked)
	}
}

// ignoring calls do while this process ignores a signal that it otherwise catches.
func ignoring(sig syscall.Signal, do func()) {
	caught.Lock()
	defer caught.Unlock()
	signal.Ignore(sig)
	do()
	if to := caught.by[sig]; to != nil {
		signal.Notify(to, sig)
	}
}

// signalOwnGroup sends a signal to the other processes of this process's group.
func signalOwnGroup(sig syscall.Signal) { ignoring(sig, func() { _ = kill(0, sig) }) }

// EndProcess ends this process as e says.
func EndProcess(e *exit.Error) {
	if e.Dies || e.Signal == syscall.SIGINT && hasTerminal() {
		dieOf(e.Signal)
	}
	os.Exit(e.Code)
}

func hasTerminal() bool {
	tty, err := openTerminalDevice()
	if err == nil {
		tty.Close()
	}
	return err == nil
}

// dieOf ends this process by a signal, for which the exit code 128 plus its number is no substitute: systemd counts that
// as a failure, and after Ctrl-C, bash goes on with a script. Process 1, as in a container, cannot die so, and exits.
func dieOf(sig syscall.Signal) {
	// Go has no call that restores a signal's default action once it has been ignored, but exec does so for one that
	// is caught.
	signal.Notify(make(chan os.Signal, 1), sig)
	_ = syscall.Exec(Shell, []string{"sh", "-c", fmt.Sprintf("kill -%d $$; exit %d", sig, exit.Signal+int(sig))}, nil)
}
