//go:build unix

package main

import "github.com/spf13/cobra"

// tryCommand is run --try under the name that the library uses.
func (a *app) tryCommand() *cobra.Command {
	cmd := a.runCommand()
	cmd.Use = "try KEY [flags] -- COMMAND [ARGUMENT]..."
	cmd.Short = "Run a command if the lock is available at once"
	cmd.Long = `Try is the same as run --try: if the key is taken, it does not wait, and exits with 75.`
	cmd.Example = "  redislock try nightly-backup -- /usr/local/bin/backup --all"
	for _, name := range []string{"try", "wait"} {
		_ = cmd.Flags().MarkHidden(name) // the flag exists
	}
	_ = cmd.Flags().Set("try", "true")
	return cmd
}
