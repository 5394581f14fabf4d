//go:build unix

package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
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
		Long: `Break takes a lock away from its holder. The holder is notified if it can be reached,
and the next waiter gets the lock. Break first shows the holder and asks for confirmation,
unless you pass --yes or the holder's ID as shown by inspect. If the holder has changed in
the meantime, the new holder keeps the lock. Break also ends a minimum hold.`,
		Args: arguments(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			b.key, b.given, b.answers = args[0], cmd.Flags().Changed("grace"), cmd.InOrStdin()
			if len(args) > 1 {
				b.id, b.sure = args[1], true
			}
			return a.looking(cmd.Context(), func(ctx context.Context, m *redislock.LockManager) error {
				return a.breakLock(ctx, m, b)
			}, ownerNamed(operator()))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&b.reason, "reason", "", "the reason given to the holder")
	value.DurationVar(flags, &b.grace, "grace", "", 0, "how long the key stays taken, unless the holder finishes sooner (default: for run and lead, their --grace and 1s; 5s for a leader; else 0)")
	flags.BoolVarP(&b.sure, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

// operator returns the name by which a holder is told who broke its lock.
func operator() string {
	name := "uid " + strconv.Itoa(os.Getuid())
	if current, err := user.Current(); err == nil {
		name = current.Username
	}
	host, _ := os.Hostname()
	return cmp.Or(os.Getenv("SUDO_USER"), name) + "@" + host + " with redislock"
}

func (a *app) breakLock(ctx context.Context, m *redislock.LockManager, b breaking) error {
	key, info, err := a.find(ctx, m, b.key)
	if err != nil {
		return err
	}
	b.key = info.Key
	holder, err := b.holder(info)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Take %s away from %s?", output.Shown(b.key), called(holder))
	done := fmt.Sprintf("%s was taken away from %s", output.Shown(b.key), called(holder))
	if holder.ID == info.MinHoldID {
		question = fmt.Sprintf("End the minimum hold of %s?", output.Shown(b.key))
		done = fmt.Sprintf("the minimum hold of %s was ended", output.Shown(b.key))
	}
	if !b.sure {
		a.show(info)
		if err := a.confirm(ctx, b, question); err != nil {
			return err
		}
	}
	var opts []redislock.BreakOption
	if b.reason != "" {
		opts = append(opts, redislock.WithReason(b.reason))
	}
	if grace, isJob := survey.BreakGrace(holder); b.given {
		opts = append(opts, redislock.WithBreakGrace(b.grace))
	} else if isJob && !a.server.Quorum { // which has no grace periods
		opts = append(opts, redislock.WithBreakGrace(grace))
	}
	if err := m.Break(ctx, key, holder.ID, opts...); err != nil {
		return err
	}
	if a.JSON {
		a.Print(a.Out, struct {
			survey.Key
			Broken survey.Party `json:"broken"`
			Reason string       `json:"reason,omitempty"`
		}{survey.KeyOf(b.key), survey.Parties([]redislock.Party{holder})[0], b.reason})
		return nil
	}
	if !a.Quiet {
		fmt.Fprintln(a.Out, done)
	}
	return nil
}

var holderID = regexp.MustCompile(`^([0-9a-f]{12}|chosen)$`)

// holder returns the holder whose lock is to be broken.
func (b breaking) holder(info redislock.Info) (redislock.Party, error) {
	for _, p := range info.Holders {
		if p.ID == b.id || b.id == "" && len(info.Holders) == 1 {
			return p, nil
		}
	}
	switch {
	case b.id != "" && len(info.Holders) > 0 && !holderID.MatchString(b.id):
		p := info.Holders[max(0, slices.IndexFunc(info.Holders, func(p redislock.Party) bool { return number(p.PID) == b.id }))]
		return redislock.Party{}, &exit.Error{Code: exit.NotAcquired, Err: fmt.Errorf(
			"the second argument is not an ID, as in the column ID of redislock inspect: that of %s is %s", called(p), p.ID)}
	case b.id != "":
		return redislock.Party{ID: b.id}, nil // a holder beyond those listed, or one that has gone
	case info.MinHoldID != "":
		return redislock.Party{ID: info.MinHoldID}, nil
	case !info.Free && len(info.Holders) == 0:
		return redislock.Party{}, &exit.Error{Code: exit.NotAcquired, Err: errors.New("nobody holds the key: it is " + nobody(info))}
	case len(info.Holders) > 1:
		return redislock.Party{}, exit.Usagef("the key has %d holders: name one by its ID (see redislock inspect)", len(info.Holders))
	}
	return redislock.Party{}, &exit.Error{Code: exit.NotAcquired, Err: errors.New("nobody holds the key")}
}

func called(p redislock.Party) string {
	switch {
	case p.Foreign:
		return "another program"
	case p.Owner == "":
		return output.Shown(p.ID)
	}
	return fmt.Sprintf("%s (host %s, pid %s)", output.Shown(p.Owner), output.Shown(p.Host), number(p.PID))
}

// confirm asks whether to proceed. No answer counts as no.
func (a *app) confirm(ctx context.Context, b breaking, question string) error {
	if a.JSON {
		a.Print(a.ErrOut, map[string]string{"question": question + " [y/N]"})
	} else {
		fmt.Fprint(a.ErrOut, question, " [y/N] ")
	}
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
		return &exit.Error{Code: exit.NotAcquired, Err: errors.New("not confirmed, so nothing was done; --yes skips the question")}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
