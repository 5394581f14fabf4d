//go:build unix

package cli

import (
	"errors"

	"github.com/spf13/cobra"
)

// tryCommand is run --try under the name that the library uses.
func (a *app) tryCommand() *cobra.Command {
	cmd := a.runCommand()
	cmd.Use = "try KEY [flags] -- COMMAND [ARGUMENT]..."
	cmd.Short = "Run a command if the lock is available at once"
	cmd.Long = `Try is the same as run --try: if the key is taken, it does not wait, and exits with 75.`
	cmd.Example = "  redislock try nightly-backup -- /usr/local/bin/backup --all"
	cmd.Flags().Lookup("wait").Value = noWait{}
	for _, name := range []string{"try", "wait"} {
		_ = cmd.Flags().MarkHidden(name) // the flag exists
	}
	_ = cmd.Flags().Set("try", "true")
	return cmd
}

var errTryWaits = errors.New("try does not wait: use run --wait")

// noWait is the value of try's --wait, which exists only to be refused.
type noWait struct{}

func (noWait) Set(string) error { return errTryWaits }
func (noWait) String() string   { return "" }
func (noWait) Type() string     { return "duration" }
