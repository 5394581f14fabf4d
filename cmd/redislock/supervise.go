//go:build unix

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/redislock/redislock"
	"github.com/spf13/cobra"
)

// A job is a command that may run only while a lock is held.
type job struct {
	key     string
	argv    []string
	ttl     time.Duration
	grace   time.Duration // time from SIGTERM to SIGKILL when the lock is lost
	signals *switchboard
	guard   *watchman
}

const (
	defaultTTL   = 15 * time.Second
	defaultGrace = 500 * time.Millisecond
)

func (j *job) flags(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&j.ttl, "ttl", defaultTTL, "how long the key stays taken if this machine dies; renewed every third of this time")
	cmd.Flags().DurationVar(&j.grace, "grace", 0, "how long the command has to exit after SIGTERM if the lock is lost; at most a third of the TTL (default 500ms, or that third if it is less)")
}

// parse reads KEY -- COMMAND …, and looks up the command before any waiting begins.
func (j *job) parse(cmd *cobra.Command, args []string) error {
	if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
		return &exit{codeUsage, fmt.Errorf("want: %s", cmd.UseLine())}
	}
	j.key, j.argv = args[0], args[1:]
	switch longest := j.ttl / 3; {
	case !cmd.Flags().Changed("grace"):
		j.grace = min(defaultGrace, longest)
	case j.grace < 0 || j.grace > longest:
		return &exit{codeUsage, fmt.Errorf("--grace %v: want 0 to a third of the TTL, %v", j.grace, longest)}
	}
	_, err := exec.LookPath(j.argv[0])
	return notStarted(err)
}

// owner sets the name under which others see the command. It omits the arguments, which may contain secrets.
func (j *job) owner() redislock.Option {
	name := strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, filepath.Base(j.argv[0]))
	return redislock.WithOwner(strings.ToValidUTF8(name[:min(len(name), 100)], ""))
}

// note tells others that this program holds the lock. A note also lets them see the fencing token and when the lock was
// acquired.
func note(cmd *cobra.Command) redislock.LockOption {
	return redislock.WithNote(map[string]string{"by": cmd.CommandPath()})
}

func notStarted(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return &exit{codeNotFound, err}
	}
	return &exit{codeCannotRun, err}
}

// errTermOver means that the command was terminated because the lock was lost, or about to be lost.
var errTermOver = errors.New("lost the lock, and ended the command")

// run runs the command while the lock is held, and returns an exit with its code, or
// errTermOver.
//
// Invariant: when the lease expires by this process's clock, none of the command's processes is left, because the lock
// may have a new holder from then on. They are therefore told to exit one grace period earlier, even though a renewal
// might still succeed. If the key was taken away early, the next renewal notices it, and the grace period starts then.
func (j *job) run(lock *redislock.Lock) error {
	g, err := j.signals.connect(func() (*group, error) {
		g, err := startGroup(j.argv, []string{"REDISLOCK_KEY=" + j.key, "REDISLOCK_TOKEN=" + strconv.FormatInt(lock.Token(), 10)}, j.guard)
		return g, notStarted(err)
	})
	if err != nil {
		return err
	}
	lost, grace := j.await(lock, g), j.grace
	if lost {
		grace = max(0, min(grace, time.Until(lock.ValidUntil()))) // none, if this process was stopped for long
	}
	ended := g.end(grace) // includes leftover processes, which would run on without the lock
	_ = j.guard.watch(0)
	j.signals.disconnect()
	if ended != nil {
		ended = fmt.Errorf("cannot end process group %d, which may go on without the lock: %w", g.id, ended)
	}
	switch cause := lock.Err(); {
	case !lost:
		return &exit{g.code(), ended}
	case ended != nil:
		return &exit{codeLost, ended} // starting a second copy alongside it would be even worse
	case cause != nil:
		return fmt.Errorf("%w: %w", errTermOver, cause)
	}
	return fmt.Errorf("%w: the lease on %q could not be prolonged in time", errTermOver, lock.Key())
}

// await waits until the command has exited or must be terminated, and reports whether the lock is the reason.
func (j *job) await(lock *redislock.Lock, g *group) (lost bool) {
	for {
		select {
		case <-g.exited:
			return false
		case <-lock.Done():
			return true
		case <-time.After(time.Until(lock.ValidUntil()) - j.grace):
			if time.Until(lock.ValidUntil()) <= j.grace { // otherwise the lease has usually been renewed
				return true
			}
		}
	}
}
