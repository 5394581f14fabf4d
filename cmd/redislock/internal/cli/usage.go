//go:build unix

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// This file answers mistakes on the command line. Any argument may be a password in the wrong place, so these errors
// never repeat one, as those of cobra and pflag do.

var errHelpWithArguments = exit.Usagef("-h and --help take no other arguments, and nothing was done: " +
	"name a host with --url HOST:PORT, and put -- before a command")

// elsewhere says what to do in place of flags that redis-cli and flock(1) have.
var elsewhere = map[string]string{
	"-a":         "put the password in REDISCLI_AUTH, or in REDIS_URL",
	"--pass":     "put the password in REDISCLI_AUTH, or in REDIS_URL",
	"--password": "put the password in REDISCLI_AUTH, or in REDIS_URL",
	"--user":     "put the user in the URL: redis://USER@HOST:PORT, with the password in REDISCLI_AUTH",
	"--host":     "use --url HOST:PORT",
	"-p":         "use --url HOST:PORT",
	"--port":     "use --url HOST:PORT",
	"-n":         "the database goes in the URL (redis://HOST:PORT/3); only run takes -n, for --try",
	"--db":       "the database goes in the URL: redis://HOST:PORT/3",
	"-s":         "a socket's path goes in --url; only run takes -s, for --shared",
	"-c":         "for a cluster, use --cluster",
	"-w":         "only run takes -w, for --wait",
	"--insecure": "add ?skip_verify=true to the URL, or better, use --cacert",
	"--sni":      "the host in the URL is sent as the server's name",
	"-e":         "locks are exclusive unless you pass --shared",
	"-E":         "only run and try take -E",
	"-o":         "for JSON, use --json; unlike flock, redislock has no descriptor to close",
	"--output":   "for JSON, use --json",
	"--format":   "for JSON, use --json",
	"-F":         "redislock has to keep running, to renew the lock",
}

var flagName = regexp.MustCompile(`^(-[A-Za-z]|--[a-z][a-z-]{1,20})$`)

// flagError replaces an error of pflag.
func flagError(cmd *cobra.Command, err error) error {
	see := fmt.Sprintf("see %s --help", cmd.CommandPath())
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		name, group := "--"+e.GetSpecifiedName(), e.GetSpecifiedShortnames()
		if group != "" {
			name = "-" + e.GetSpecifiedName()
		}
		switch {
		case cmd.Flags().Lookup("listen") != nil && slices.Contains([]string{"--host", "--port", "-p"}, name):
			return exit.Usagef("unknown flag %s: use --listen HOST:PORT for the page, and --url HOST:PORT for Redis", name)
		case elsewhere[name] != "":
			return exit.Usagef("unknown flag %s: %s", name, elsewhere[name])
		case len(group) > 1:
			return exit.Usagef("unknown flag: long flags begin with two dashes (%s)", see)
		case flagName.MatchString(name):
			return exit.Usagef("unknown flag %s (%s)", name, see)
		}
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		return exit.Usagef("--%s needs a value (%s)", e.GetFlag().Name, see)
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		switch flag := e.GetFlag(); {
		case errors.Is(err, errTryWaits):
			return exit.Usagef("%w", errTryWaits)
		case errors.Is(err, value.ErrDuration):
			return exit.Usagef("--%s %w", flag.Name, value.ErrDuration)
		case errors.Is(err, value.ErrInterval):
			return exit.Usagef("--%s %w", flag.Name, value.ErrInterval)
		case errors.Is(err, connect.ErrReplicas):
			return exit.Usagef("--%s %w", flag.Name, connect.ErrReplicas)
		case flag.Value.Type() == "bool":
			return exit.Usagef("--%s takes no value", flag.Name)
		default:
			return exit.Usagef("--%s must be a whole number", flag.Name)
		}
	}
	return exit.Usagef("unknown flag (%s)", see)
}

var allSet = regexp.MustCompile(`\[([a-z -]+)\] were all set$`)

// groupError rewords cobra's error for flags that exclude each other.
func groupError(err error) *exit.Error {
	names := allSet.FindStringSubmatch(err.Error())
	if names == nil {
		return exit.Usagef("%w", err)
	}
	return exit.Usagef("--%s cannot be used together", strings.ReplaceAll(names[1], " ", " and --"))
}

// arguments checks how many arguments a subcommand has, and that the server's URL is not among them.
func arguments(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := refuseURLs(cmd, args); err != nil {
			return err
		}
		switch {
		case least == 0 && len(args) > 0 && connect.URLPattern.MatchString(args[0]):
			return connect.ErrURLAsArgument
		case len(args) < least:
			return exit.Usagef("the %s is missing: %s", strings.ToLower(strings.Fields(cmd.Use)[1]), cmd.UseLine())
		case len(args) > most && strings.Contains(cmd.Use, "PATTERN"):
			return exit.Usagef("too many arguments; put a pattern in quotes, so that the shell leaves it alone: %s", cmd.UseLine())
		case len(args) > most:
			return exit.Usagef("too many arguments: %s", cmd.UseLine())
		}
		return nil
	}
}

var withSecret = regexp.MustCompile(`(?is)\b(rediss?|valkeys?|unix)://.*(@|password=)`)

// refuseURLs fails if an argument or the value of another flag than --url is a server's URL with a password. It would
// end up in messages, or in Redis for all to see.
func refuseURLs(cmd *cobra.Command, args []string) (err error) {
	if slices.ContainsFunc(args, withSecret.MatchString) {
		return connect.ErrURLAsArgument
	}
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if flag.Name != "url" && flag.Name != "command" && withSecret.MatchString(flag.Value.String()) {
			err = exit.Usagef("the value of --%s is the URL of a server: pass that with --url, or in REDIS_URL", flag.Name)
		}
	})
	return err
}

// guide sets up all that redislock does without a subcommand: help, the version, and the errors for the rest. Help
// ends with the exit code 0, so it is given only to those who ask for nothing else.
func (a *app) guide(root *cobra.Command) {
	var printsVersion bool
	root.Flags().BoolVarP(&printsVersion, "version", "V", false, "print the version")
	root.Args = cobra.ArbitraryArgs
	root.RunE = func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) > 0 && !(len(args) == 1 && args[0] == "version"):
			return unknownCommand(root, args)
		case printsVersion || len(args) > 0:
			a.printVersion()
			return nil
		}
		return root.Help()
	}
	root.SetHelpCommand(&cobra.Command{
		Use: "help [COMMAND]", Short: "Show the help of a command",
		RunE: func(_ *cobra.Command, args []string) error {
			cmd, rest, _ := root.Find(args)
			if len(rest) > 0 {
				return unknownCommand(root, args)
			}
			cmd.InitDefaultHelpFlag()
			return cmd.Help()
		},
	})
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		topic, rest, _ := cmd.Find(cmd.Flags().Args())
		if len(rest) > 0 {
			a.refused = errHelpWithArguments
			return
		}
		help(topic, args)
	})
	root.SetFlagErrorFunc(flagError)
}

func unknownCommand(root *cobra.Command, args []string) error {
	if connect.URLPattern.MatchString(args[0]) {
		return connect.ErrURLAsArgument
	}
	var names []string
	for _, cmd := range root.Commands() {
		if cmd.IsAvailableCommand() {
			names = append(names, cmd.Name())
		}
	}
	return exit.Usagef("unknown command: use one of %s (see redislock --help)", strings.Join(names, ", "))
}

// releasedAs is the argument of Main.
var releasedAs string

// version returns the version of the release, or the one that go install or go build has recorded.
func version() string {
	recorded := ""
	if info, ok := debug.ReadBuildInfo(); ok {
		recorded = info.Main.Version
	}
	return cmp.Or(releasedAs, recorded, "(devel)")
}

func (a *app) printVersion() {
	version, compiler := version(), runtime.Version()
	if a.JSON {
		a.Print(a.Out, map[string]string{"version": version, "go": compiler})
		return
	}
	fmt.Fprintln(a.Out, "redislock", version, compiler)
}
