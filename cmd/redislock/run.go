//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redislock/redislock"
	"github.com/spf13/cobra"
)

// releaseWithin is how long the release may take. Only the next holder waits for it, and the lease expires anyway.
const releaseWithin = 5 * time.Second

func (a *app) runCommand() *cobra.Command {
	j := &job{}
	var try bool
	var wait, minHold time.Duration
	cmd := &cobra.Command{
		Use:   "run KEY [flags] -- COMMAND [ARGUMENT]...",
		Short: "Run a command while the lock is held",
		Long: `Run waits for its turn, runs the command while holding the lock, and exits with the
command's exit code. If the lock is lost, the command and the processes that it started are
terminated. The command gets the key in REDISLOCK_KEY and the fencing token in
REDISLOCK_TOKEN.`,
		Example: "  redislock run --try nightly-backup -- /usr/local/bin/backup --all",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := j.parse(cmd, args); err != nil {
				return err
			}
			opts := []redislock.LockOption{redislock.WithAutoRenew(redislock.UntilUnlock), note(cmd)}
			if cmd.Flags().Changed("wait") {
				opts = append(opts, redislock.WithWaitTimeout(wait))
			}
			if cmd.Flags().Changed("min-hold") {
				opts = append(opts, redislock.WithMinHold(minHold))
			}
			return a.supervised(cmd.Context(), j, func(ctx context.Context, m *redislock.LockManager) error {
				acquire := m.Acquire
				if try {
					acquire = m.TryLock
				}
				lock, err := acquire(ctx, j.key, j.ttl, opts...)
				if err != nil {
					return orUnreachable(ctx, m, j.key, err)
				}
				return release(lock, j.run(lock), a)
			})
		},
	}
	j.flags(cmd)
	cmd.Flags().BoolVar(&try, "try", false, "do not wait: fail if the key is taken")
	cmd.Flags().DurationVar(&wait, "wait", 0, "maximum time to wait (default: no limit)")
	cmd.Flags().DurationVar(&minHold, "min-hold", 0, "keep the key taken for this long, even if the command finishes sooner")
	cmd.MarkFlagsMutuallyExclusive("try", "wait")
	return cmd
}

func (a *app) leadCommand() *cobra.Command {
	j := &job{}
	var proclaim string
	cmd := &cobra.Command{
		Use:   "lead KEY [flags] -- COMMAND [ARGUMENT]...",
		Short: "Run a command on one machine at a time, for as long as that machine leads",
		Long: `Lead waits until this process is the leader, and runs the command. If it loses the
leadership, it terminates the command and restarts it once it leads again. When the command
exits by itself, lead exits with the same code. If Redis cannot be reached, it keeps trying.`,
		Example: "  redislock lead scheduler -- /usr/local/bin/scheduler",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := j.parse(cmd, args); err != nil {
				return err
			}
			opts := []redislock.LockOption{note(cmd)}
			if proclaim != "" {
				opts = append(opts, redislock.WithProclaim(proclaim))
			}
			return a.supervised(cmd.Context(), j, func(ctx context.Context, m *redislock.LockManager) error {
				ctx, stop := context.WithCancelCause(ctx)
				defer stop(nil)
				for {
					var outcome error
					err := m.Lead(ctx, j.key, j.ttl, func(term context.Context) error {
						outcome = j.run(redislock.FromContext(term))
						if !errors.Is(outcome, errTermOver) {
							stop(outcome) // do not run it again, even if the lock turns out to have been lost
						}
						return nil
					}, opts...)
					if err != nil {
						return err
					}
					if !errors.Is(outcome, errTermOver) {
						return outcome
					}
					// The command was terminated because the lease was about to expire or the lock was asked for.
				}
			})
		},
	}
	j.flags(cmd)
	cmd.Flags().StringVar(&proclaim, "proclaim", "", "a value that identifies the leader, such as its address; shown by inspect")
	return cmd
}

// orUnreachable distinguishes a wait that ended before Redis replied from a wait for a taken key, whose error names the
// holder.
func orUnreachable(ctx context.Context, m *redislock.LockManager, key string, err error) error {
	if _, taken := errors.AsType[*redislock.HeldError](err); taken || !errors.Is(err, redislock.ErrNotAcquired) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, silent := m.Inspect(ctx, key); silent != nil {
		return &exit{codeUnreachable, fmt.Errorf("%w: %w", err, silent)}
	}
	return err
}

// supervised calls do with all that a job needs, and gives its error an exit code.
func (a *app) supervised(parent context.Context, j *job, do func(context.Context, *redislock.LockManager) error) error {
	m, closeAll, err := a.connect(j.owner())
	if err != nil {
		return err
	}
	defer closeAll()
	if j.guard, err = startWatchman(); err != nil {
		return &exit{codeCannotRun, fmt.Errorf("cannot start the guard: %w", err)}
	}
	defer j.guard.stop()
	// A log that has lost its reader must neither end the process nor change its exit code, so SIGPIPE is caught until
	// the process ends.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, signals := openSwitchboard(parent, withCommand...)
	defer signals.close()
	j.signals = signals
	return failure(do(ctx, m))
}

// release releases the lock after the command has ended with the given outcome, and returns the combined result.
func release(lock *redislock.Lock, outcome error, a *app) error {
	if errors.Is(outcome, errTermOver) {
		// The lease is about to expire, so send the release but wait only briefly.
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		_ = lock.Release(ctx)
		return &exit{codeLost, outcome}
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseWithin)
	defer cancel()
	switch err := lock.Release(ctx); {
	case errors.Is(err, redislock.ErrLost):
		return &exit{codeLost, fmt.Errorf("the command has ended by itself, but another may have had the lock meanwhile: %w", err)}
	case err != nil:
		a.complain(&exit{0, fmt.Errorf("others wait until the lease is over: %w", err)})
	}
	return outcome
}
