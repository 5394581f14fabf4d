//go:build unix

package main

import (
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// manCommand writes the help as manual pages, for packagers.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Write the manual pages into a directory",
		Hidden: true,
		Args:   arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cmd.Root().DisableAutoGenTag = true
			err := os.MkdirAll(args[0], 0o777)
			if err == nil {
				err = doc.GenManTree(cmd.Root(), &doc.GenManHeader{Section: "1", Source: "redislock " + version(), Manual: "User Commands"}, args[0])
			}
			if err != nil {
				return &exit{code: codeOutput, err: err}
			}
			return nil
		},
	}
}
