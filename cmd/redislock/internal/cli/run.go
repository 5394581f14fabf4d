//go:build unix

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/scheduled"
	"github.com/redislock/redislock/cmd/redislock/internal/supervise"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// releaseWithin is how long the release may take. Only the next holder waits for it, and the lease expires anyway.
const releaseWithin = 5 * time.Second

// lagPause is the time after which replicas have caught up, or min-replicas-max-lag 2 makes their master refuse writes.
// A try before then could take the key and be refused its release, which would block the job for the whole minimum hold.
const lagPause = 4 * time.Second

// pauseStep is how often a wait asks a quorum that is in the restart guard's pause. The refusal tells the time of only
// one node, and the others may form a majority sooner.
const pauseStep = time.Second

// A claim says how run takes its key.
type claim struct {
	try, shared   bool
	permits       int64 // the semaphore's limit; 0 for a lock
	wait, minHold time.Duration
	conflict      int // the exit code if the key is taken

	probed time.Duration               // how long the probe has delayed the first request
	look   func(context.Context) error // fails unless Redis has queued the call, or answers another request
}

// after returns the claim for a later request, with what is left of --wait.
func (c claim) after(waited time.Duration) *claim {
	if c.wait > 0 {
		c.wait = max(c.wait-waited, time.Millisecond)
	}
	return &c
}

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

// acquire takes the key. Even a try waits out a pause of the restart guard, because no other machine runs the command either.
func (c *claim) acquire(ctx context.Context, m *redislock.LockManager, j *keyedJob, warn func(error), opts []redislock.LockOption) (*redislock.Lock, error) {
	ask := func(ctx context.Context, c *claim) (*redislock.Lock, error) { return c.ask(ctx, m, j, opts) }
	if !c.try {
		return c.await(ctx, warn, ask)
	}
	for {
		began := time.Now()
		lock, err := c.outlast(ctx, warn, ask)
		if err == nil {
			return lock, nil
		}
		// Another machine may run the command before a second try. Only its minimum hold shows that, so it must still last.
		if deadline := began.Add(c.minHold / 2); scheduled.IsUnconfirmed(err) && time.Until(deadline) > lagPause {
			return c.askAfterLag(ctx, m, j, opts, deadline, err)
		}
		if err := scheduled.AwaitPause(ctx, m, err); err != nil {
			return nil, err
		}
	}
}

// await waits for the key, within --wait. Outside a quorum, one request lasts through the restart guard's pause. A quorum
// refuses the request, which is then repeated.
func (c *claim) await(ctx context.Context, warn func(error), ask request) (*redislock.Lock, error) {
	var refusal error
	for began := time.Now(); ; {
		lock, err := c.after(time.Since(began)).outlast(ctx, warn, ask)
		pause, paused := scheduled.Pause(err)
		left := c.wait - time.Since(began)
		switch {
		case !paused || ctx.Err() != nil:
			return lock, err
		case c.wait > 0 && left <= 0:
			return nil, cmp.Or(refusal, err) // the last request's error would give only the rest of --wait
		case refusal == nil:
			warn(fmt.Errorf("waiting for the restart guard: %w", exit.ReasonOf(err)))
		}
		if refusal = err; c.wait > 0 {
			pause = min(pause, left)
		}
		scheduled.Sleep(ctx, min(pause, pauseStep))
	}
}

// askAfterLag repeats an unconfirmed try once, because the other machines may have left the command to this one.
func (c *claim) askAfterLag(ctx context.Context, m *redislock.LockManager, j *keyedJob, opts []redislock.LockOption,
	deadline time.Time, unconfirmed error) (*redislock.Lock, error) {
	timely, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	scheduled.Sleep(timely, lagPause)
	lock, err := c.ask(timely, m, j, opts)
	if err != nil && ctx.Err() == nil {
		// Even a taken key is no conflict, which -E 0 would hide: Redis may have refused the first try's release.
		return nil, unconfirmed
	}
	return lock, err
}

func (c *claim) ask(ctx context.Context, m *redislock.LockManager, j *keyedJob, opts []redislock.LockOption) (*redislock.Lock, error) {
	if c.wait > 0 {
		opts = append(opts, redislock.WithWaitTimeout(c.wait))
	}
	switch {
	case c.permits > 0 && c.try:
		return m.Semaphore(j.key, c.permits).TryAcquire(ctx, 1, j.TTL, opts...)
	case c.permits > 0:
		return m.Semaphore(j.key, c.permits).Acquire(ctx, 1, j.TTL, opts...)
	case c.shared && c.try:
		return m.TryRLock(ctx, j.key, j.TTL, opts...)
	case c.shared:
		lock := m.RLock(ctx, j.key, j.TTL, opts...)
		err := lock.Wait().Err
		if err != nil {
			_ = lock.Unlock() // it may have been granted, and lost
		}
		return lock, err
	case c.try:
		return m.TryLock(ctx, j.key, j.TTL, opts...)
	}
	return m.Acquire(ctx, j.key, j.TTL, opts...)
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

// notAcquired tells a key that is taken from a wait that ended before Redis replied, or in which nobody won the vote of
// a quorum, from a lack of replicas, and from a lock that was lost before the command could start. Only the first is a
// conflict, which -E 0 and --quiet may hide.
func (c *claim) notAcquired(ctx context.Context, m *redislock.LockManager, key string, replicas connect.Replication, err error) error {
	if _, own := errors.AsType[*exit.Error](err); own {
		return err
	}
	held, taken := errors.AsType[*redislock.HeldError](err)
	if _, paused := scheduled.Pause(err); paused { // a quorum's refusal does not match ErrNotAcquired
		return &exit.Error{Code: exit.NotAcquired, Err: err}
	}
	if !errors.Is(err, redislock.ErrNotAcquired) || errors.Is(err, redislock.ErrLost) {
		return err
	}
	if err := unconfirmed(replicas, err); err != nil {
		return err
	}
	if !taken || len(held.Info.Holders) == 0 {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		switch info, silent := m.Inspect(ctx, key); {
		case !taken && silent != nil:
			return &exit.Error{Code: exit.Unreachable, Err: fmt.Errorf("%w: %w", err, exit.ReasonOf(silent))}
		case !taken: // a holder may be this call itself, whose grant came late or whose reply was lost
			return err
		case info.FreeIn > 0:
			err = fmt.Errorf("%w; it is %s", err, nobody(info))
		}
	}
	if output.FlagForPolling(err.Error()) != "" {
		return err // this process cannot join the queue, which must not go unnoticed
	}
	return &exit.Error{Code: c.conflict, Err: err, Usual: true}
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

// release releases the lock after the command has ended with the given outcome, and returns the combined result.
func release(lock *redislock.Lock, outcome error, a *app) error {
	over, limit := errors.Is(outcome, supervise.ErrTermOver), releaseWithin
	if over && !errors.Is(outcome, redislock.ErrBroken) { // after a break, the release ends the grace period
		limit = 100 * time.Millisecond // the lease is about to expire anyway
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	switch err := lock.Release(ctx); {
	case over:
		return &exit.Error{Code: exit.Lost, Err: outcome}
	case errors.Is(err, redislock.ErrLost):
		err = fmt.Errorf("the command exited by itself, but somebody else may have had the lock meanwhile: %w", exit.ReasonOf(err))
		if e, ok := errors.AsType[*exit.Error](outcome); ok {
			err = errors.Join(err, e.Err) // what became of its processes
		}
		return &exit.Error{Code: exit.Lost, Err: err}
	case err != nil:
		a.Warn(fmt.Errorf("the lock was not released, so others wait until its lease ends: %w", exit.ReasonOf(err)))
	}
	return outcome
}

// unconfirmed returns the failure of a call that ended with ErrNotAcquired although it saw no other holder, or else nil.
// While a call waits for replicas it has the key, so a wait that ends just then may find itself as the holder.
func unconfirmed(r connect.Replication, err error) error {
	held, taken := errors.AsType[*redislock.HeldError](err)
	if !r.On() || taken && !slices.ContainsFunc(held.Info.Holders, isThisProcess) {
		return nil
	}
	if taken {
		err = errors.New("its turn had come, but --wait ended before the replicas answered")
	}
	return &exit.Error{Code: exit.Unreachable, Err: fmt.Errorf("the lock was not confirmed as --replicas %d requires: %w", r.N, exit.ReasonOf(err))}
}

// isThisProcess recognizes this process before it has written its note. A holder that has written one is another,
// even with the same host and process ID, as in the containers of a pod.
func isThisProcess(p redislock.Party) bool {
	host, _ := os.Hostname()
	return p.PID == os.Getpid() && p.Host == host && p.Note["run"] == ""
}
