package main

import (
	"github.com/spf13/cobra"

	"petiole/cmd/internal/demo"
	"petiole/internal/config"
)

// demoCommand shows a fail-over.
func demoCommand() *cobra.Command {
	c := demo.Command(config.Hub, demo.Failover)
	c.Short = "See it work: three nodes and two edges, a leader that is killed, and nothing lost"
	c.Long = `See a cluster work. The demonstration runs three nodes and two edges as separate
processes on this machine. It publishes through the edges, kills a stream's leader while
they drain their backlog, shows which node takes over, and starts the dead node again.
It ends with 0 only if the edges and all three replicas hold exactly what was published,
in order.

The edge program is taken from beside this one, or built with the go command from the source.`
	return c
}
