package main

import (
	"github.com/spf13/cobra"

	"petiole/cmd/internal/demo"
	"petiole/internal/config"
)

// demoCommand returns `edge demo`.
func demoCommand() *cobra.Command {
	c := demo.Command(config.Edge, demo.Outage)
	c.Short = "See it work: edge and hub on this machine, a hub that is killed, and nothing lost"
	c.Long = `See it work, in less than half a minute. The demonstration runs a hub and an
edge as processes of their own on this machine, publishes readings and receipts
to the edge, kills the hub in the middle, publishes on, starts the hub again,
and compares what both hold at the end. It ends with 0 only if both hold
exactly what was published, in order.

The hub program is taken from beside the edge program, or built with the go
command from the source.`
	return c
}
