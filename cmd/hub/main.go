// Command hub is Petiole's central server. It stores what edges export and serves it to NATS
// clients.
package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/uplinkcli"
	"petiole/hub"
	"petiole/internal/app"
	"petiole/internal/cli"
)

func main() {
	cli.Main(program())
}

// program describes the hub.
func program() cli.Program {
	return cli.Program{
		Server: hub.Program(),
		Short:  "NATS server that stores what edges export",
		Long: `hub serves NATS clients, and stores what edges export in JetStream streams:
each message once, in the edge's order, across outages of either side.

  hub -c hub.conf                         serve as configured
  hub invite store-42 --streams SALES     print the command with which an edge joins
  hub edges                               show the health of all edges, worst first
  hub reconcile                           say whether all of yesterday has arrived
  hub status -c hub.conf                  show the status of the running server
  hub demo                                run a demo in which a leader is killed`,
		Commands: func(root *cobra.Command, f *cli.Flags) {
			for _, c := range root.Commands() {
				if c.Name() == "status" || c.Name() == "ack" {
					withRemote(f, c)
				}
			}
			root.AddCommand(withRemote(f, inviteCommand(f)), withRemote(f, edgesCommand(f)), withRemote(f, fleetCommand(f)), exportCommand(f), demoCommand())
			root.AddCommand(uplinkcli.SiteCommands(f)...)
			root.AddCommand(withRemote(f, reconcileCommand(f)), verifyCommand(f), drainCommand(f), rebalanceCommand(f), removeCommand(f), recoverCommand(f))
			root.AddCommand(tailCommand(f))
		},
	}
}

func usage(format string, args ...any) error {
	return app.Exit(app.ExitUsage, fmt.Errorf(format, args...))
}
