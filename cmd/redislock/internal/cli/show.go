//go:build unix

package cli

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/redislock/redislock/ui/survey"
	"github.com/spf13/cobra"
)

// onlyLooks is the option for commands that must not change the server's configuration.
var onlyLooks = redislock.WithKeyspaceEvents(redislock.KeyspaceOff)

func (a *app) lsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "ls [PATTERN]",
		Short: "List the locks that are held",
		Long: `Ls lists the keys that are taken, their holders and the number of waiters: locks, read
locks, semaphores, and keys in a minimum hold. A holder tells its age within 3 s. The pattern has
the syntax of Redis's KEYS, for example 'order:*'. Ls scans all keys of the database. Locks of
other programs look like any other string, so they are left out. In a list of over 100
locks, a leader may be shown as exclusive; inspect always tells.`,
		Args: arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			pattern := "*"
			if len(args) > 0 {
				pattern = args[0]
			}
			return a.looking(cmd.Context(), func(ctx context.Context, m *redislock.LockManager) error {
				return a.list(ctx, m, pattern)
			})
		},
	}
}

func (a *app) list(ctx context.Context, m *redislock.LockManager, pattern string) error {
	table := output.NewTable("KEY", "MODE", "HOLDER", "HOST", "PID", "LEASE LEFT", "WAITING", "HELD FOR")
	var failures []error
	var all []redislock.Info
	for info, err := range m.Locks(ctx, pattern) {
		if err != nil {
			failures = append(failures, err) // one server or key failed; continue with the others
			continue
		}
		all = append(all, info)
	}
	gaps := survey.GapsOf(ctx, failures, len(all))
	if gaps.Away != nil {
		a.Notice("%s: %w", nodesAway, gaps.Away)
	}
	slices.SortFunc(all, func(x, y redislock.Info) int { return strings.Compare(x.Key, y.Key) })
	var leads []bool
	if !a.JSON {
		leads = findLeaders(ctx, m, all)
	}
	for i, info := range all {
		s := a.jsonOf(info)
		if a.JSON {
			a.Print(a.Out, s)
			continue
		}
		mode, waiting := modeOf(info), counted(s.Waiting, s.WaitingUnknown)
		if leads[i] {
			mode = "leader"
		}
		if len(info.Holders) == 0 {
			table.Row(output.Shown(info.Key), mode, "(nobody)", "-", "-", left(info.FreeIn), waiting, "-")
		}
		for _, p := range info.Holders {
			table.Row(output.Shown(info.Key), mode, ownerOf(p), output.Shown(p.Host), number(p.PID), left(p.Left), waiting, age(info, p))
		}
	}
	if !a.JSON && (len(all) > 0 || gaps.Err == nil) { // an empty table would say that nothing is held
		table.Print(a.Out)
	}
	if len(all)+len(failures) == 0 && !strings.HasPrefix(pattern, "*") {
		a.hintAtPrefix(ctx, m, pattern)
	}
	return gaps.Err
}

// nodesAway introduces survey.Gaps.Away.
const nodesAway = "a minority of the nodes cannot be read"

// maxLeaderQuestions is for how many locks ls asks whether a leader holds them, as each takes requests of its own.
const maxLeaderQuestions = 100

// findLeaders reports for each lock whether a leader holds it. Locks with waiters are asked about first, because a
// leader has standbys as a rule.
func findLeaders(ctx context.Context, m *redislock.LockManager, locks []redislock.Info) []bool {
	var candidates []int
	for i, info := range locks {
		if info.Mode == redislock.Exclusive && len(info.Holders) == 1 && !isPaused(info) {
			candidates = append(candidates, i)
		}
	}
	slices.SortStableFunc(candidates, func(i, j int) int { return cmp.Compare(locks[j].QueueLen, locks[i].QueueLen) })
	leads := make([]bool, len(locks))
	var questions sync.WaitGroup
	for _, i := range candidates[:min(len(candidates), maxLeaderQuestions)] {
		questions.Go(func() { leads[i], _ = leaderOf(ctx, m, strings.TrimPrefix(locks[i].Key, m.Prefix()), locks[i]) })
	}
	questions.Wait()
	return leads
}

func (a *app) inspectCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "inspect KEY",
		Short: "Show who holds a lock, and who waits for it",
		Args:  arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.looking(cmd.Context(), func(ctx context.Context, m *redislock.LockManager) error {
				key, info, err := a.find(ctx, m, args[0])
				if err != nil {
					return err
				}
				s := a.jsonOf(info)
				s.Leader, s.Proclaim = leaderOf(ctx, m, key, info)
				pause, err := m.GuardPause(ctx) // without an answer, the key's state is still worth showing
				s.PausedFor = max(s.PausedFor, pause.Seconds())
				s.PauseUnknown = s.PausedFor == 0 && (err != nil || !m.SeesGuardPause())
				a.showWith(info, s)
				return nil
			})
		},
	}
}

// leaderOf reports whether the key's holder is a leader, and returns the value that it has proclaimed, if any.
func leaderOf(ctx context.Context, m *redislock.LockManager, key string, info redislock.Info) (leads bool, proclaimed string) {
	if len(info.Holders) != 1 {
		return false, ""
	}
	leader, err := m.Leader(ctx, key)
	if err != nil { // no leader, a quorum, or no permission to read its record
		return info.Holders[0].Note["redislock"] == "leader", ""
	}
	return true, leader.Value
}

func (a *app) watchCommand() *cobra.Command {
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "watch KEY",
		Short: "Show how the holders and waiters of a lock change",
		Long: `Watch shows the holders and waiters of a lock, and then one line for each change that it
sees, until it is interrupted. It polls Redis every second by default, and misses states that
begin and end between two polls.`,
		Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if every < 10*time.Millisecond {
				return exit.Usagef("--every must be 10ms or more")
			}
			return a.looking(cmd.Context(), func(ctx context.Context, m *redislock.LockManager) error {
				return a.watch(ctx, m, args[0], every)
			})
		},
	}
	value.DurationVar(cmd.Flags(), &every, "every", "", time.Second, "how often to poll")
	return cmd
}

func (a *app) watch(ctx context.Context, m *redislock.LockManager, key string, every time.Duration) error {
	key, info, err := a.find(ctx, m, key)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	a.show(info)
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for last, failing := whoIsThere(info), false; a.Out.Failure() == nil; failing = err != nil {
		select {
		case <-ctx.Done():
		case <-ticker.C:
			info, err = m.Inspect(ctx, key)
		}
		switch now := whoIsThere(info); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && !failing:
			a.Warn(err)
		case err == nil && !reflect.DeepEqual(now, last):
			a.showChange(info)
			last = now
		}
	}
	return a.Out.Failure()
}

// whoIsThere returns the parts of info whose changes are worth showing, which excludes the time and the remaining
// lease.
func whoIsThere(info redislock.Info) [][]string {
	ids := [][]string{{}, {fmt.Sprint(info.QueueLen, info.Free, info.Limit)}}
	for _, p := range info.Holders {
		ids[0] = append(ids[0], p.ID)
	}
	for _, p := range info.Queue {
		ids[1] = append(ids[1], p.ID)
	}
	return ids
}

// looking calls look with a manager that changes nothing, and a context that ends with SIGINT
// and the like.
func (a *app) looking(parent context.Context, look func(context.Context, *redislock.LockManager) error, opts ...redislock.Option) error {
	m, closeAll, err := a.connect(append(opts, onlyLooks)...)
	if err != nil {
		return err
	}
	defer closeAll()
	ctx := a.catchSignals(parent)
	defer a.signals.Close()
	if err := a.server.Probe(ctx, connect.ProbeWithin, a.Warn); err != nil {
		return failure(err)
	}
	return failure(look(ctx, m))
}
