//go:build unix

package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/supervise"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const replicasHelp = "take a lock only once this many replicas have confirmed it: one fewer than each master has (default: wait for none)"

// flockNames maps the long flags of flock(1) to ours.
var flockNames = map[string]string{"nonblock": "try", "nonblocking": "try", "nb": "try", "timeout": "wait"}

func (a *app) runCommand() *cobra.Command {
	j, c := &keyedJob{Spares: os.Getpid() != 1}, &claim{} // nothing outlives process 1
	cmd := &cobra.Command{
		Use:   "run KEY [flags] -- COMMAND [ARGUMENT]...",
		Short: "Run a command while the lock is held",
		Long: `Run waits for its turn, runs the command while holding the lock, and exits with the
command's exit code. If the lock is lost, the command and the processes that it started are
terminated. What a successful command leaves behind keeps the lock for --leftover-wait. It
is then left running if all of it has detached itself, and otherwise terminated.

If Redis is away, run keeps trying for up to 30s: within --wait, or with --try within half of
--min-hold.

The command gets the key in REDISLOCK_KEY and the fencing token in REDISLOCK_TOKEN.
A duration looks like 30 (seconds), 500ms, 5m, 1h30m or 1d.`,
		Example: "  redislock run --try nightly-backup -- /usr/local/bin/backup --all",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := j.parse(cmd, args); err != nil {
				return err
			}
			if cmd.Flags().Changed("permits") && c.permits < 1 {
				return exit.Usagef("--permits must be 1 or more")
			}
			if c.conflict < 0 || c.conflict > 255 {
				return exit.Usagef("--conflict-exit-code must be from 0 to 255")
			}
			if j.poll.On() && (c.shared || c.permits > 0) {
				return exit.Usagef("--shared and --permits need a queue: leave out --poll")
			}
			c.try = c.try || cmd.Flags().Changed("wait") && c.wait == 0
			opts := []redislock.LockOption{redislock.WithAutoRenew(redislock.UntilUnlock)}
			if c.minHold > 0 {
				opts = append(opts, redislock.WithMinHold(c.minHold))
			}
			return a.supervised(cmd.Context(), j, c, func(ctx context.Context, m *redislock.LockManager) error {
				lock, err := c.acquire(ctx, m, j, a.Warn, append(opts, j.note(cmd)))
				if err != nil {
					return c.notAcquired(ctx, m, j.key, a.server.Replicas, err)
				}
				return release(lock, j.Run(lock), a)
			})
		},
	}
	j.flags(cmd)
	flags := cmd.Flags()
	a.server.Replicas.Flag(flags, replicasHelp)
	flags.BoolVarP(&c.try, "try", "n", false, "fail if the key is taken; wait only for the restart guard, or with --min-hold for a Redis that is away")
	value.DurationVar(flags, &c.wait, "wait", "w", 0, "maximum time to wait; 0 is the same as --try (default: no limit)")
	value.DurationVar(flags, &c.minHold, "min-hold", "", 0, "keep the key taken for this long, even if the command finishes or fails sooner")
	flags.BoolVarP(&c.shared, "shared", "s", false, "take a read lock, which others may hold at the same time")
	flags.BoolP("exclusive", "x", false, "take the lock alone, which is the default")
	value.IntegerVar(flags, &c.permits, "permits", "", 0, "take one permit of a semaphore that has this many")
	value.IntegerVar(flags, &c.conflict, "conflict-exit-code", "E", exit.NotAcquired, "the exit code if the key is taken, with --try or --wait")
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if ours, ok := flockNames[name]; ok {
			name = ours
		}
		return pflag.NormalizedName(name)
	})
	cmd.MarkFlagsMutuallyExclusive("try", "wait")
	cmd.MarkFlagsMutuallyExclusive("shared", "exclusive", "permits")
	return cmd
}

func (a *app) leadCommand() *cobra.Command {
	j := &keyedJob{}
	var proclaim string
	cmd := &cobra.Command{
		Use:   "lead KEY [flags] -- COMMAND [ARGUMENT]...",
		Short: "Run a command on one machine at a time, for as long as that machine leads",
		Long: `Lead waits until this process is the leader, and runs the command. If it loses the
leadership, it terminates the command and restarts it once it leads again. When the command
exits by itself, lead exits with the same code. If Redis cannot be reached, it keeps trying.`,
		Example: "  redislock lead --single-child scheduler -- /usr/local/bin/scheduler",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := j.parse(cmd, args); err != nil {
				return err
			}
			var opts []redislock.LockOption
			if proclaim != "" {
				opts = append(opts, redislock.WithProclaim(proclaim))
			}
			return a.supervised(cmd.Context(), j, &claim{}, func(ctx context.Context, m *redislock.LockManager) error {
				ctx, stop := context.WithCancelCause(ctx)
				defer stop(nil)
				for {
					var outcome error
					err := m.Lead(ctx, j.key, j.TTL, func(term context.Context) error {
						outcome = j.Run(redislock.FromContext(term))
						if errors.Is(outcome, supervise.ErrTermOver) {
							a.Warn(outcome) // the library logs nothing if the lease was only about to end
						} else {
							stop(outcome) // do not run it again, even if the lock turns out to have been lost
						}
						return nil
					}, append(opts, j.note(cmd))...)
					if err != nil {
						return err
					}
					if !errors.Is(outcome, supervise.ErrTermOver) {
						return outcome
					}
					// The command was terminated because the lease was about to expire or the lock was asked for.
				}
			})
		},
	}
	j.flags(cmd)
	a.server.Replicas.Flag(cmd.Flags(), replicasHelp)
	cmd.Flags().StringVar(&proclaim, "proclaim", "", "a value that identifies the leader, such as its address; shown by inspect")
	return cmd
}

// supervised calls do with all that a job needs, and gives its error an exit code.
func (a *app) supervised(parent context.Context, j *keyedJob, c *claim, do func(context.Context, *redislock.LockManager) error) error {
	if err := a.server.RefuseAsKey(j.key); err != nil {
		return err
	}
	// The library refuses this too, but by then its manager may have begun a pause in Redis.
	if longest := max(j.TTL, c.minHold); j.maxTTL > 0 && j.maxTTL < longest {
		return exit.Usagef("--restart-guard must be at least as long as --ttl and --min-hold: use %v or more", longest)
	}
	a.warnOfStrayCharacters(j.key)
	w := newWaiting(a, j.key, c)
	opts := j.poll.With(j.owner(), redislock.WithKeyspaceEvents(keyspaceModes[j.events]), redislock.WithObserver(w))
	if j.maxTTL > 0 {
		opts = append(opts, redislock.WithRestartGuard(j.maxTTL))
	}
	m, closeAll, err := a.connect(opts...)
	if err != nil {
		return err
	}
	defer closeAll()
	ctx, signals, err := j.Begin(parent, a.Printer)
	if err != nil {
		return err
	}
	defer j.End()
	a.signals = signals

	began, limit := time.Now(), connect.ProbeWithin
	if c.wait > 0 {
		limit = min(limit, max(c.wait, time.Second))
	}
	if err := a.server.Probe(ctx, limit, a.Warn); err != nil {
		return failure(err)
	}
	c.probed = time.Since(began)
	c.wait = max(c.wait-c.probed, min(c.wait, time.Second)) // the probe counts as waiting, but leaves time to ask
	c.look = func(ctx context.Context) error { return w.reach(ctx, m) }
	ctx, stop := w.follow(ctx, m)
	defer stop()
	err = do(ctx, m)
	if _, own := errors.AsType[*exit.Error](err); err != nil && !own {
		err = fmt.Errorf("%w%s", err, output.FlagForPolling(err.Error()))
	}
	return failure(err)
}
