//go:build unix

package cli

import (
	"os"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/connect"
	"github.com/redislock/redislock/cmd/redislock/internal/doctor"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/cobra"
)

func (a *app) doctorCommand() *cobra.Command {
	x := doctor.New(a.server)
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the servers, the user's permissions and the topology",
		Long: `Doctor examines each server, checks which commands the user may run, tries what the library
does inside scripts, and hands a lock over from one caller to another. It looks for what cannot
be safe: several masters for one key, scripts that are not atomic, and a proxy in front of
independent servers. It changes no configuration. It exits with 1 if there is a problem.

With --restart-guard or --replicas, it also compares every master, replica and sentinel with
the checklist for production. Read its warnings, as they leave the exit code at 0:
` + doctor.Checklist,
		Args: arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := os.Stat(x.Key); err == nil && cmd.Flags().Changed("key") && a.server.TakeKeyFile(x.Key) {
				x.Key = doctor.DefaultKey // as for the other commands
			}
			clients, err := a.server.Clients()
			if err != nil {
				return err
			}
			defer connect.Discard(clients...)
			ctx := a.catchSignals(cmd.Context())
			defer a.signals.Close()
			return failure(x.Run(ctx, a.Printer, a.prefix, clients, func(opts ...redislock.Option) (*redislock.LockManager, error) {
				return a.manager(clients, append(opts, onlyLooks)...)
			}))
		},
	}
	cmd.Flags().StringVar(&x.Key, "key", doctor.DefaultKey, "the key to test with, after --prefix; or, with --cert, the file of the private key")
	x.Poll.Flag(cmd.Flags(), "check only what callers need that poll this often, with --poll or WithPolling")
	value.DurationVar(cmd.Flags(), &x.MaxTTL, "restart-guard", "", 0, "also check the checklist for production, with a restart guard for this longest TTL, and whether the guard holds locks back")
	a.server.Replicas.Flag(cmd.Flags(), "also check the checklist for production, for callers that wait for this many replicas")
	return cmd
}
