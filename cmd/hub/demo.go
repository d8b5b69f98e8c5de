package main

import (
	"github.com/spf13/cobra"

	"petiole/cmd/internal/demo"
	"petiole/internal/config"
)

// demoCommand returns `hub demo`, which shows that a cluster loses no message when a stream's
// leader is killed.
func demoCommand() *cobra.Command {
	c := demo.Command(config.Hub, demo.Failover)
	c.Short = "Run a demo: three nodes and two edges lose nothing when a leader is killed"
	c.Long = `Run a demo of a cluster. It starts three nodes and two edges as separate processes on
this machine. It publishes through the edges, kills a stream's leader while they drain
their backlog, shows which node takes over, and restarts the dead node. The exit code is
0 only if the edges and all three replicas hold exactly what was published, in order.

The edge program is taken from the directory of this one, or built from source with the
go command.`
	return c
}
