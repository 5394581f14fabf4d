//go:build unix

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
	"github.com/spf13/cobra"
)

// A breaking holds the arguments of the break command.
type breaking struct {
	key, id string
	reason  string
	grace   time.Duration
	given   bool // --grace was set
	sure    bool // do not ask for confirmation
	answers io.Reader
}

func (a *app) breakCommand() *cobra.Command {
	var b breaking
	cmd := &cobra.Command{
		Use:   "break KEY [ID]",
		Short: "Take a lock away from its holder",
		Long: `Break takes a lock away from its holder. The holder is notified at once, and the next
waiter gets the lock. Break first shows the holder and asks for confirmation, unless you
pass --yes or the holder's ID as shown by inspect. If the holder has changed in the
meantime, the new holder keeps the lock.`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			b.key, b.given, b.answers = args[0], cmd.Flags().Changed("grace"), cmd.InOrStdin()
			if len(args) > 1 {
				b.id, b.sure = args[1], true
			}
			return a.looking(cmd.Context(), func(ctx context.Context, m *redislock.LockManager) error { return a.breakLock(ctx, m, b) })
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&b.reason, "reason", "", "the reason given to the holder")
	flags.DurationVar(&b.grace, "grace", 0, "how long the key stays taken, unless the holder finishes sooner (default 5s for a leader, else 0)")
	flags.BoolVarP(&b.sure, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

func (a *app) breakLock(ctx context.Context, m *redislock.LockManager, b breaking) error {
	info, err := m.Inspect(ctx, b.key)
	if err != nil {
		return err
	}
	holder, err := b.holder(info)
	if err != nil {
		return err
	}
	if !b.sure {
		a.show(info, "")
		if err := a.confirm(ctx, b, holder); err != nil {
			return err
		}
	}
	var opts []redislock.BreakOption
	if b.reason != "" {
		opts = append(opts, redislock.WithReason(b.reason))
	}
	if b.given {
		opts = append(opts, redislock.WithBreakGrace(b.grace))
	}
	if err := m.Break(ctx, b.key, holder.ID, opts...); err != nil {
		return err
	}
	if a.json {
		a.print(a.out, struct {
			Key    string       `json:"key"`
			Broken survey.Party `json:"broken"`
			Reason string       `json:"reason,omitempty"`
		}{b.key, survey.Parties([]redislock.Party{holder})[0], b.reason})
		return nil
	}
	fmt.Fprintf(a.out, "%s was taken away from %s\n", shown(b.key), called(holder))
	return nil
}

// holder returns the holder whose lock is to be broken.
func (b breaking) holder(info redislock.Info) (redislock.Party, error) {
	for _, p := range info.Holders {
		if p.ID == b.id || b.id == "" && len(info.Holders) == 1 {
			return p, nil
		}
	}
	switch {
	case b.id != "":
		return redislock.Party{ID: b.id}, nil // a holder beyond those listed, or one that has gone
	case len(info.Holders) > 1:
		return redislock.Party{}, &exit{codeUsage, fmt.Errorf("%d hold the key together: name one by its ID (see redislock inspect)", len(info.Holders))}
	}
	return redislock.Party{}, &exit{codeNotAcquired, errors.New("nobody holds the key")}
}

func called(p redislock.Party) string {
	if p.Owner == "" {
		return p.ID
	}
	return fmt.Sprintf("%s (host %s, pid %s)", shown(p.Owner), shown(p.Host), number(p.PID))
}

// confirm asks whether to proceed. No answer counts as no.
func (a *app) confirm(ctx context.Context, b breaking, holder redislock.Party) error {
	fmt.Fprintf(a.errOut, "Take %s away from %s? [y/N] ", shown(b.key), called(holder))
	answer := make(chan string, 1)
	go func() { // it ends with the process, if nobody answers
		line, _ := bufio.NewReader(b.answers).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case text := <-answer:
		if text == "y" || text == "yes" {
			return nil
		}
		return &exit{codeNotAcquired, errors.New("not confirmed: nothing was done")}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
