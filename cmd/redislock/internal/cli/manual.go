//go:build unix

package cli

import (
	"cmp"
	"os"

	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"
)

// environment is a section of each manual page, in Markdown.
const environment = `

# ENVIRONMENT
**REDIS_URL**
	the server, unless --url is given; several URLs are separated by spaces

**REDISCLI_AUTH**, **VALKEYCLI_AUTH**
	the password, wherever a URL has none

**REDISLOCK_BREAK_TOKEN**
	the token of serve --break

**REDISLOCK_KEY**, **REDISLOCK_TOKEN**, **REDISLOCK_RUNS**
	are set for a command: the key, the fencing token, and the runs of redislock that it is inside of

`

// nameValue makes a flag without a default read --wait=DURATION in the manual, which would show --wait=0.
func nameValue(flag *pflag.Flag) {
	if kind := flag.Value.Type(); flag.DefValue == "0" && kind == "duration" {
		flag.DefValue = "DURATION"
	} else if flag.DefValue == "0" {
		flag.DefValue = "NUMBER"
	}
}

// manCommand writes the help as manual pages, for packagers.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Write the manual pages into a directory",
		Hidden: true,
		Args:   arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cmd.Root().DisableAutoGenTag = true
			for _, page := range append(cmd.Root().Commands(), cmd.Root()) {
				page.Long = cmp.Or(page.Long, page.Short) + environment
				page.Flags().VisitAll(nameValue)
			}
			err := os.MkdirAll(args[0], 0o777)
			if err == nil {
				err = doc.GenManTree(cmd.Root(), &doc.GenManHeader{Section: "1", Source: "redislock " + version(), Manual: "User Commands"}, args[0])
			}
			if err != nil {
				return &exit.Error{Code: exit.Output, Err: err}
			}
			return nil
		},
	}
}
