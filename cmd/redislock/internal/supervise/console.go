//go:build unix

package supervise

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/terminal"
	"golang.org/x/sys/unix"
)

// A console shares the controlling terminal between two process groups, so that both behave as if they were one: the
// command's, and that of this process, which may include the calling script and the rest of a pipeline.
//
// Only the foreground group may read from a terminal, and only that group gets the signals for Ctrl-C and the like.
// The foreground therefore goes to whichever group the kernel stops for lack of it, and signals are passed on both ways.
//
// The methods do nothing on a nil console.
type console struct {
	tty   *os.File
	group int // the command's
	warn  func(error)

	relay    *exec.Cmd
	farewell io.Closer     // makes the relay exit
	done     chan struct{} // closed when all that the relay said has been acted on

	mu     sync.Mutex
	lent   bool                    // the command was given the foreground
	modes  *unix.Termios           // the terminal's at that moment; nil if unknown
	wanted time.Time               // since when the command has been stopped for the terminal; zero if it is not
	sent   map[syscall.Signal]bool // forwarded to the command, and not yet reported by the relay
}

// relayName is the name under which this program runs inside the command's process group.
const relayName = "redislock-relay"

// relay reports each signal that its process group gets as one byte, after a first byte that says it is ready. It
// returns when in is closed.
func relay(in io.Reader, out io.Writer) {
	const last = syscall.SIGALRM // after the pending SIGINT and SIGQUIT, as lower numbers are delivered first
	signals, closed := make(chan os.Signal, 64), make(chan struct{})
	signal.Notify(signals)
	go func() {
		_, _ = out.Write([]byte{0})
		_, _ = io.Copy(io.Discard, in)
		close(closed)
		_ = syscall.Kill(os.Getpid(), last)
	}()
	for sig := range signals {
		select {
		case <-closed:
			if sig == last {
				return
			}
		default:
		}
		_, _ = out.Write([]byte{byte(sig.(syscall.Signal))})
	}
}

func openTerminalDevice() (*os.File, error) {
	return os.OpenFile("/dev/tty", os.O_RDWR|syscall.O_NONBLOCK, 0)
}

// openConsole returns nil if there is no controlling terminal. If standard input and output are both the terminal, the
// command gets the foreground at once. In a pipeline, other programs, such as a pager, may need it first.
func openConsole(program string, group int, warn func(error)) (*console, error) {
	tty, err := openTerminalDevice()
	if err != nil {
		return nil, nil
	}
	c := &console{tty: tty, group: group, warn: warn, done: make(chan struct{}), sent: make(map[syscall.Signal]bool)}
	reports, err := c.startRelay(program)
	if err != nil {
		tty.Close()
		return nil, err
	}
	if own := syscall.Getpgrp(); terminal.Foreground(os.Stdin) == own && terminal.Foreground(os.Stdout) == own {
		c.lend()
	}
	go c.serve(reports)
	return c, nil
}

func (c *console) startRelay(program string) (reports io.Reader, err error) {
	c.relay = &exec.Cmd{Path: program, Args: []string{relayName}, Dir: "/", SysProcAttr: &syscall.SysProcAttr{Setpgid: true, Pgid: c.group}}
	if c.farewell, err = c.relay.StdinPipe(); err != nil {
		return nil, err
	}
	if reports, err = c.relay.StdoutPipe(); err != nil {
		return nil, err
	}
	if err = c.relay.Start(); err != nil {
		return nil, err
	}
	if _, err = reports.Read(make([]byte, 1)); err != nil {
		_ = c.relay.Wait()
		return nil, err
	}
	return reports, nil
}

func (c *console) isRelay(id int) bool { return c != nil && c.relay.Process.Pid == id }

// serve acts on the relay's reports until the relay exits.
func (c *console) serve(reports io.Reader) {
	defer close(c.done)
	signals := make(chan syscall.Signal)
	go func() {
		defer close(signals)
		for b := make([]byte, 1); ; signals <- syscall.Signal(b[0]) {
			if _, err := reports.Read(b); err != nil {
				_ = c.relay.Wait()
				return
			}
		}
	}()
	var again <-chan time.Time // a shell's fg sends no signal to a job that runs
	for warned := false; ; {
		select {
		case sig, ok := <-signals:
			if !ok {
				return
			}
			c.reported(sig)
		case <-again:
		}
		again = nil
		if waits, since := c.offer(); waits {
			again = time.After(50 * time.Millisecond)
			if !warned && time.Since(since) > time.Second {
				warned = true
				c.warn(errors.New("the command is stopped because it needs the terminal, and still holds the lock: bring the job to the foreground with fg"))
			}
		}
	}
}

// reported acts on a signal that the command's group got.
func (c *console) reported(sig syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch sig {
	case syscall.SIGINT, syscall.SIGQUIT:
		if c.lent && !c.sent[sig] {
			signalOwnGroup(sig)
		}
		delete(c.sent, sig)
	case syscall.SIGTSTP: // a stopped command would keep the lock, and no shell knows of it to resume it
		_ = kill(-c.group, syscall.SIGCONT)
	case syscall.SIGTTIN, syscall.SIGTTOU:
		if !c.wanted.IsZero() {
			return
		}
		c.wanted = time.Now()
		if now := terminal.Foreground(c.tty); now != syscall.Getpgrp() && now != c.group {
			signalOwnGroup(sig) // so that a shell, or an outer redislock, learns that this job needs the terminal
		}
	}
}

// offer resumes a command that waits for the terminal, if this job is in the foreground.
func (c *console) offer() (waits bool, since time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := terminal.Foreground(c.tty); !c.wanted.IsZero() && (now == syscall.Getpgrp() || now == c.group) {
		c.lend()
		c.wanted = time.Time{}
		_ = kill(-c.group, syscall.SIGCONT)
	}
	return !c.wanted.IsZero(), c.wanted
}

func (c *console) lend() {
	if modes, err := unix.IoctlGetTermios(int(c.tty.Fd()), terminal.GetTermios); err == nil && !c.lent {
		c.modes = modes
	}
	c.lent = true
	c.setForeground(c.group)
}

func (c *console) setForeground(group int) {
	// A background process that sets the foreground gets SIGTTOU instead, unless it ignores that.
	ignoring(syscall.SIGTTOU, func() { _ = unix.IoctlSetPointerInt(int(c.tty.Fd()), unix.TIOCSPGRP, group) })
}

// forwarding is told of a signal that this process is about to send to the command, so that it is not passed back.
func (c *console) forwarding(sig syscall.Signal) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent[sig] = true
}

// commandHasIt reports whether the command is in the foreground.
func (c *console) commandHasIt() bool {
	if c == nil {
		return false
	}
	c.mu.Lock() // against close
	defer c.mu.Unlock()
	return terminal.Foreground(c.tty) == c.group
}

// reclaim resumes this process's own group, which the kernel has stopped for using the terminal. It reports false if
// the whole job is in the background.
func (c *console) reclaim() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	own := syscall.Getpgrp()
	if now := terminal.Foreground(c.tty); now != c.group && now != own {
		return false
	}
	c.lent = false
	c.setForeground(own)
	_ = kill(0, syscall.SIGCONT)
	return true
}

// dismiss tells the relay to exit. A caller with time to spare waits for that, so that a last Ctrl-C is passed on.
func (c *console) dismiss(wait bool) {
	if c == nil {
		return
	}
	_ = c.farewell.Close()
	_ = c.relay.Process.Signal(syscall.SIGCONT)
	if wait {
		select {
		case <-c.done:
		case <-time.After(time.Second):
		}
	}
}

// restoreModes undoes what the command's processes have done to the terminal, such as turning off its echo, if they
// still have it.
func (c *console) restoreModes() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.modes != nil && c.stillLent() {
		ignoring(syscall.SIGTTOU, func() { _ = unix.IoctlSetTermios(int(c.tty.Fd()), terminal.SetTermios, c.modes) })
	}
}

// stillLent reports whether the command was given the foreground, and no living group has taken it since.
func (c *console) stillLent() bool {
	now := terminal.Foreground(c.tty)
	return c.lent && (now == c.group || errors.Is(syscall.Kill(-now, 0), syscall.ESRCH))
}

// close takes the foreground back from a command that has ended, unless a shell has taken it meanwhile. All methods,
// close included, may still be called afterwards.
func (c *console) close() {
	if c == nil {
		return
	}
	_ = c.relay.Process.Kill()
	<-c.done
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stillLent() {
		c.setForeground(syscall.Getpgrp())
		_ = kill(0, syscall.SIGCONT) // for one that has just been stopped for the terminal
	}
	_ = c.tty.Close()
}
