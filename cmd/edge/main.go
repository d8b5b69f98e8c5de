// Command edge is Petiole's server for sites with unreliable power and network. It is a NATS server
// with durable JetStream that sends its exported streams to a hub whenever the hub is reachable.
package main

import (
	"os"
	_ "time/tzdata" // schedules follow TZ also in a container, which has no files of time zones

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/cmd/internal/uplinkcli"
	"petiole/internal/config"
	"petiole/node/uplink"
)

func main() {
	os.Exit(uplinkcli.Launch(program()))
}

// program describes the edge.
func program() cli.Program {
	return cli.Program{
		Server: uplink.Edge(),
		Short:  "NATS server that works offline and keeps acknowledged messages through power cuts",
		Brief: `edge is a NATS server that works offline, and sends what it stores to a hub, once and in order.

  edge join TOKEN      join a hub; "hub invite" prints this line
  edge -a 127.0.0.1    then serve the clients of this machine, on port 4222
  edge -c edge.conf    or serve as configured

Set up     join      Join the hub that has invited this edge
           allow     Let the hub read this edge's log or upgrade it
Look       status    Is all well? (--check for scripts)
           export    What waits for the hub?
           plan      What has the hub set?
           sources   Which machines send readings?
           why       Where does a subject go?
Maintain   ack       End an alarm that you have dealt with
           check     Check a configuration file
           reload    Apply a changed configuration file
           storage   Back up, restore or repair the store
More       demo, mqtt, upgrade, completion, service (on Windows)

Each command has its own --help.`,
		Long: `edge serves NATS clients, keeps JetStream streams on disk, and sends the streams
it exports to a hub, in order and exactly once, whenever the hub is reachable.

  edge -js -sd /var/lib/petiole           serve with JetStream
  edge -c edge.conf                       serve as configured
  edge join TOKEN                         join the hub that has invited it
  edge status -c edge.conf                show the status of the running server
  edge demo                               run a demo in which the hub is killed`,
		Complete: uplinkcli.AddJoinedHub,
		Commands: func(root *cobra.Command, f *cli.Flags) {
			root.AddCommand(uplinkcli.JoinCommand(f), uplinkcli.AllowCommand(f), uplinkcli.PlanCommand(f, config.Edge), uplinkcli.UpgradeCommand(f), exportCommand(f), cli.SourcesCommand(f, 0), demoCommand())
		},
	}
}
