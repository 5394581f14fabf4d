//go:build unix

// Package cli has the subcommands, with their flags and help. run.go, outage.go and waiting.go take the key for a job.
// show.go, top.go and format.go show locks, and usage.go answers mistakes on the command line.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/output"
	"github.com/redislock/redislock/cmd/redislock/internal/supervise"
	"github.com/spf13/cobra"
)

// Main runs redislock with the arguments of the process. release is the version of a binary release, or "".
func Main(release string) {
	releasedAs = release
	if supervise.RunHelper() {
		return
	}
	logging.Disable() // the client's log; the library's errors and log cover what matters
	supervise.EndProcess(newApp(os.LookupEnv, os.Stdout, os.Stderr).execute(os.Args[1:]))
}

// app holds the state that all commands share.
type app struct {
	*output.Printer
	server  *connect.Servers
	prefix  string
	signals *supervise.Switchboard // nil until signals are caught
	refused *exit.Error            // why help was not shown
}

func newApp(env func(string) (string, bool), out, errOut io.Writer) *app {
	return &app{Printer: output.NewPrinter(out, errOut), server: connect.New(env)}
}

const overview = `Redislock runs commands while holding a lock in Redis, like flock across machines, and shows
the holders and waiters of locks.

The server is named by --url or REDIS_URL, and its password by REDISCLI_AUTH.

The exit code is the command's own, or one of these:

    1         doctor has found a problem
    64        wrong usage
    69        Redis cannot be reached, or refuses the request
    70        the command succeeded, but left a process that had to be terminated
    74        the output could not be written
    75        the key is taken (see run -E), or nobody could get it: the wait ended in a
              pause of the restart guard, a quorum's vote had no winner, or the answer was late
    76        the lock was lost
    126, 127  the command cannot be run, or was not found`

func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:           "redislock",
		Short:         "Run commands while holding a lock in Redis, and see who holds which lock",
		Long:          overview,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetOut(a.Out)
	root.SetErr(a.ErrOut)
	root.CompletionOptions.HiddenDefaultCmd = true
	a.server.Flags(root)
	root.PersistentFlags().StringVar(&a.prefix, "prefix", "", "put this before every key and pattern, as WithPrefix does in a service")
	root.PersistentFlags().BoolVar(&a.JSON, "json", false, "print JSON, one object per line, also for errors and the log")
	root.PersistentFlags().BoolVarP(&a.Quiet, "quiet", "q", false, "print no notices or hints, and nothing if the key is taken or a signal ends the wait for it")
	root.AddCommand(manCommand(), a.runCommand(), a.tryCommand(), a.leadCommand(), a.breakCommand(), a.doctorCommand())
	root.AddCommand(a.lsCommand(), a.topCommand(), a.inspectCommand(), a.watchCommand(), a.serveCommand())
	for _, cmd := range root.Commands() {
		cmd.ValidArgsFunction = completeArguments
	}
	a.guide(root)
	root.InitDefaultHelpFlag() // so that the search for the subcommand knows that it takes no value
	root.InitDefaultCompletionCmd("completion")
	completion, _, _ := root.Find([]string{"completion"})
	var shells []string
	for _, cmd := range completion.Commands() {
		cmd.Args = arguments(0, 0)
		shells = append(shells, cmd.Name())
	}
	completion.Args = cobra.ArbitraryArgs
	completion.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return exit.Usagef("unknown shell: use one of %s", strings.Join(shells, ", "))
		}
		return cmd.Help()
	}
	return root
}

// completeArguments lets the shell offer files only where one may be meant: not for a key, a pattern or an ID.
func completeArguments(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if strings.Contains(cmd.Use, "DIRECTORY") || (strings.Contains(cmd.Use, "COMMAND") && len(args) > 0) {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}

// execute runs the command that args name, reports its error, and returns how to exit.
func (a *app) execute(args []string) *exit.Error {
	root := a.rootCommand()
	root.SetArgs(append([]string{}, args...)) // nil would mean those of the process
	err := root.ExecuteContext(context.Background())
	e, ok := errors.AsType[*exit.Error](err)
	switch {
	case a.refused != nil:
		e = a.refused
	case a.Out.Failure() != nil:
		e = &exit.Error{Code: exit.Output, Err: fmt.Errorf("the output is incomplete: %w", a.Out.Failure())}
	case err == nil:
		return &exit.Error{}
	case !ok: // commands return an exit; cobra finds flags that exclude each other
		e = groupError(err)
	}
	if end := slices.Index(append(slices.Clip(args), "--"), "--"); e.Code == exit.Usage && slices.Contains(args[:end], "--json") {
		a.JSON = true // the parser may not have come that far
	}
	if e.Err != nil && !(a.Quiet && e.Usual) {
		a.Complain(e)
	}
	e.Dies = a.signals.WasStoppedBy(e.Signal)
	return e
}

// failure gives an error of the library its exit code.
func failure(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*exit.Error](err); ok {
		return e // such as a signal that has ended the wait
	}
	switch {
	case errors.Is(err, redislock.ErrInvalidArgument), errors.Is(err, redislock.ErrLimit):
		return &exit.Error{Code: exit.Usage, Err: err}
	case errors.Is(err, redislock.ErrLost): // first, because a lock that is lost at once matches ErrNotAcquired too
		return &exit.Error{Code: exit.Lost, Err: err}
	case errors.Is(err, redislock.ErrNotAcquired), errors.Is(err, redislock.ErrNotHeld):
		return &exit.Error{Code: exit.NotAcquired, Err: err}
	}
	return &exit.Error{Code: exit.Unreachable, Err: withRemedy(err)}
}

// withRemedy adds what to do about a missing permission.
func withRemedy(err error) error {
	switch e, ok := errors.AsType[*redislock.Error](err); {
	case !ok || !connect.IsDenied(err):
	case e.Op == "locks":
		return fmt.Errorf("%w; to list locks, the user needs +scan +getrange", err)
	case strings.Contains(e.Err.Error(), "to access"): // a key, not a command
		return fmt.Errorf("%w; if the user may only use keys with a prefix, add --prefix", err)
	}
	return err
}

// connect returns a manager and a function that closes it and its clients. It sends nothing to Redis.
func (a *app) connect(opts ...redislock.Option) (m *redislock.LockManager, closeAll func(), err error) {
	clients, err := a.server.Clients()
	if err != nil {
		return nil, nil, err
	}
	m, err = a.manager(clients, opts...)
	if err != nil {
		connect.Discard(clients...)
		return nil, nil, failure(err)
	}
	return m, func() {
		_ = m.Close() // anything it could not release expires with its lease
		// Requests that still hang are about to fail, and the library would blame the closed client.
		a.EndLog()
		connect.Discard(clients...)
	}, nil
}

func (a *app) manager(clients []redis.UniversalClient, opts ...redislock.Option) (*redislock.LockManager, error) {
	return a.server.Manager(clients, append([]redislock.Option{a.Log(), redislock.WithPrefix(a.prefix)}, opts...)...)
}

// catchSignals returns a context that ends with SIGINT and the like. The caller closes a.signals.
func (a *app) catchSignals(parent context.Context) (ctx context.Context) {
	ctx, a.signals = supervise.OpenSwitchboard(parent, a.Printer)
	return ctx
}
