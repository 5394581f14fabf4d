//go:build unix

// Redislock is a tool for operators and shell scripts. It runs commands while holding a lock, and shows the holders and
// waiters of locks. The README lists its commands and exit codes.
//
// group.go manages a command's processes, guard.go kills them if this process is killed, gate.go delays their start
// until the guard is watching, and supervise.go ensures that none of them outlives the lock.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/redis/go-redis/v9/logging"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
	"github.com/spf13/cobra"
)

// These are redislock's own exit codes, as opposed to the command's. The first four are the closest matches in
// sysexits.h; 126 to 128 follow the convention of shells.
const (
	codeUsage       = 64
	codeUnreachable = 69
	codeNotAcquired = 75
	codeLost        = 76
	codeCannotRun   = 126
	codeNotFound    = 127
	codeSignal      = 128 // plus the signal's number
	codeUnhealthy   = 1   // doctor found a problem
)

func main() {
	switch os.Args[0] {
	case guardName:
		guard(os.Stdin)
		return
	case gateName:
		gate(os.Args[1], os.Args[2:])
		return
	}
	logging.Disable() // the client's log; the library's errors and log cover what matters
	os.Exit(execute(os.Args[1:], os.Stdout, os.Stderr))
}

// An exit ends the process with a code. If err is nil, nothing is printed.
type exit struct {
	code int
	err  error
}

func (e *exit) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *exit) Unwrap() error { return e.err }

// app holds the state that all commands share.
type app struct {
	server server
	json   bool
	out    io.Writer
	errOut io.Writer
}

// execute runs the command that args name, and returns the exit code.
func execute(args []string, out, errOut io.Writer) int {
	a := &app{out: out, errOut: errOut}
	root := &cobra.Command{
		Use:           "redislock",
		Short:         "Run commands while holding a lock in Redis, and see who holds which lock",
		SilenceUsage:  true,
		SilenceErrors: true,

		DisableSuggestions: true, // errors are one line
	}
	root.SetArgs(args)
	root.SetOut(out)
	root.SetErr(errOut)
	root.CompletionOptions.HiddenDefaultCmd = true
	flags := root.PersistentFlags()
	flags.StringArrayVar(&a.server.urls, "url", nil, "redis://user:password@host:port/database, or rediss:// for TLS; may be repeated (default $REDIS_URL, or redis://127.0.0.1:6379)")
	flags.BoolVar(&a.server.quorum, "quorum", false, "the URLs are independent masters: locks are held on a majority of them")
	flags.BoolVar(&a.server.cluster, "cluster", false, "the URLs are nodes of a Redis Cluster")
	flags.StringVar(&a.server.sentinel, "sentinel", "", "the URLs are sentinels, which know the master by this name")
	flags.BoolVar(&a.json, "json", false, "print JSON, one object per line, also for errors and the log")
	root.MarkFlagsMutuallyExclusive("quorum", "cluster", "sentinel")
	root.AddCommand(a.runCommand(), a.tryCommand(), a.leadCommand(), a.breakCommand(), a.doctorCommand())
	root.AddCommand(a.lsCommand(), a.topCommand(), a.inspectCommand(), a.watchCommand(), a.serveCommand())

	err := root.ExecuteContext(context.Background())
	if err == nil {
		return 0
	}
	// Commands return an exit; any other error comes from the argument parser.
	e, ok := errors.AsType[*exit](err)
	if !ok {
		e = &exit{codeUsage, fmt.Errorf("%w (see redislock --help)", err)}
	}
	if e.err != nil {
		a.complain(e)
	}
	return e.code
}

func (a *app) complain(e *exit) {
	if !a.json {
		// The library's errors already have this prefix.
		fmt.Fprintln(a.errOut, "redislock:", strings.TrimPrefix(e.err.Error(), "redislock: "))
		return
	}
	report := struct {
		Error   string         `json:"error"`
		Code    int            `json:"code,omitempty"` // omitted for a warning
		Holders []survey.Party `json:"holders,omitempty"`
	}{Error: e.err.Error(), Code: e.code}
	if held, ok := errors.AsType[*redislock.HeldError](e.err); ok {
		report.Holders = survey.Parties(held.Info.Holders)
	}
	a.print(a.errOut, report)
}

// print writes v as one line of JSON and ignores errors. If the reader is gone, SIGPIPE ends the subcommands that only
// print, while a supervised command should run to completion.
func (a *app) print(w io.Writer, v any) {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v)
}

// log returns the option that sends the library's warnings to standard error.
func (a *app) log() redislock.Option {
	options := &slog.HandlerOptions{Level: slog.LevelWarn}
	if a.json {
		return redislock.WithLogger(slog.New(slog.NewJSONHandler(a.errOut, options)))
	}
	return redislock.WithLogger(slog.New(slog.NewTextHandler(a.errOut, options)))
}

// failure gives an error of the library its exit code.
func failure(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*exit](err); ok {
		return e // such as a signal that has ended the wait
	}
	switch {
	case errors.Is(err, redislock.ErrInvalidArgument):
		return &exit{codeUsage, err}
	case errors.Is(err, redislock.ErrLost):
		return &exit{codeLost, err}
	case errors.Is(err, redislock.ErrNotAcquired), errors.Is(err, redislock.ErrNotHeld):
		return &exit{codeNotAcquired, err}
	}
	return &exit{codeUnreachable, err}
}
