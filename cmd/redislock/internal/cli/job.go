//go:build unix

package cli

import (
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/supervise"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/cobra"
)

// A keyedJob is a job, and the key under which it runs.
type keyedJob struct {
	supervise.Job
	key    string
	script string // the text of -c
	events string // a key of keyspaceModes
	poll   value.Polling
	maxTTL time.Duration // of the restart guard; 0: there is none
}

const (
	defaultTTL    = 15 * time.Second
	defaultGrace  = 500 * time.Millisecond
	maxTTL        = 100 * 365 * 24 * time.Hour // the library refuses more
	defaultFinish = 10 * time.Second
)

var keyspaceModes = map[string]redislock.KeyspaceMode{
	"auto": redislock.KeyspaceAuto, "passive": redislock.KeyspacePassive, "off": redislock.KeyspaceOff,
}

func (j *keyedJob) flags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.SetInterspersed(false) // see parse
	value.DurationVar(flags, &j.TTL, "ttl", "", defaultTTL, "how long the key stays taken if this machine dies, unless a minimum hold lasts longer; renewed every third of this time")
	value.DurationVar(flags, &j.Grace, "grace", "", 0, "the time from SIGTERM to SIGKILL; at most a third of the TTL (default 500ms, or that third if it is less)")
	value.DurationVar(flags, &j.Finish, "leftover-wait", "", defaultFinish, "how long to keep the lock for the processes that a successful command leaves behind, before terminating them; run leaves them running if all have detached themselves")
	flags.BoolVar(&j.SingleChild, "single-child", false, "forward signals only to the command, not to its process group; a lost lock still ends all its processes")
	flags.StringVarP(&j.script, "command", "c", "", "run this text with sh -c, in place of COMMAND")
	flags.StringVar(&j.events, "keyspace-events", "passive", "passive: use the server's keyspace events if they are on, and change no configuration; auto: switch them on when waiting, if it has none; off")
	value.DurationVar(flags, &j.maxTTL, "restart-guard", "", 0, "the longest TTL of any program: after a restart, flush or failover of Redis, wait this long before taking a lock (default: no guard)")
	j.poll.Flag(flags, "wait without a queue, and try this often: beside programs that poll, or on a server without SUBSCRIBE (default: wait in the queue)")
}

// parse reads KEY [flags] [--] COMMAND …, and looks up the command before any waiting begins. The flags before KEY
// have been read. All that follows the first word of the command is the command's.
func (j *keyedJob) parse(cmd *cobra.Command, args []string) error {
	flags := cmd.Flags()
	if len(args) == 0 || flags.ArgsLenAtDash() == 0 {
		return exit.Usagef("the key is missing: %s", cmd.UseLine())
	}
	if err := flags.Parse(args[1:]); err != nil {
		return flagError(cmd, err)
	}
	j.key, j.Argv = args[0], flags.Args()
	if help, _ := flags.GetBool("help"); help {
		return errHelpWithArguments
	}
	if err := cmd.ValidateFlagGroups(); err != nil {
		return err
	}
	if err := refuseURLs(cmd, append([]string{j.key}, j.Argv[:min(1, len(j.Argv))]...)); err != nil {
		return err
	}
	switch {
	case flags.Changed("command") && (len(j.Argv) > 0 || strings.TrimSpace(j.script) == ""):
		return exit.Usagef("-c takes the whole command as one argument, in quotes; for a cluster, use --cluster")
	case flags.Changed("command"):
		j.Argv = []string{supervise.Shell, "-c", j.script}
	case len(j.Argv) == 0:
		return exit.Usagef("the command is missing: %s", cmd.UseLine())
	case flags.ArgsLenAtDash() < 0 && slices.Contains(j.Argv, "--"):
		return exit.Usagef("more than one word before --: quote a key with spaces, and put -- right before the command. " +
			"-n and -s take no value: the database and the socket go in --url")
	}
	if _, ok := keyspaceModes[j.events]; !ok {
		return exit.Usagef("--keyspace-events must be auto, passive or off")
	}
	switch longest := j.TTL / 3; {
	case j.TTL <= 0:
		return exit.Usagef("--ttl must be more than 0")
	case !flags.Changed("grace"):
		j.Grace = min(defaultGrace, longest)
	case j.Grace > longest && j.Grace > maxTTL/3: // no TTL would be long enough
		return exit.Usagef("--grace %v is more than a third of the TTL: use at most %v", j.Grace, longest)
	case j.Grace > longest:
		return exit.Usagef("--grace %v is more than a third of the TTL: use at most %v, or --ttl %v", j.Grace, longest, 3*j.Grace)
	}
	return j.LookUp()
}

// owner sets the name under which others see the command. It omits the arguments, which may contain secrets.
func (j *keyedJob) owner() redislock.Option { return ownerNamed(filepath.Base(j.Argv[0])) }

// ownerNamed is WithOwner for a name that may be too long or not printable.
func ownerNamed(name string) redislock.Option {
	name = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, name)
	return redislock.WithOwner(strings.ToValidUTF8(name[:min(len(name), 100)], ""))
}

// note tells others that this program holds the lock, and tells break how long the command may take to exit: see
// survey.BreakGrace. It names the run for supervise.IsOuter, so the guard must have been started.
func (j *keyedJob) note(cmd *cobra.Command) redislock.LockOption {
	return redislock.WithNote(map[string]string{"by": cmd.CommandPath(), "grace": j.Grace.String(), "run": j.RunID()})
}
