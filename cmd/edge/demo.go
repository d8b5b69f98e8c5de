package main

import (
	"github.com/spf13/cobra"

	"petiole/cmd/internal/demo"
	"petiole/internal/config"
)

// demoCommand returns `edge demo`.
func demoCommand() *cobra.Command {
	c := demo.Command(config.Edge, demo.Outage)
	c.Short = "Run a demo: an edge and a hub on this machine lose nothing when the hub is killed"
	c.Long = `Run a demo that takes less than half a minute. It starts a hub and an edge as
separate processes on this machine, and publishes readings and receipts to the
edge. It kills the hub midway, keeps publishing, and reads one of the hub's
prices at the edge. It restarts the hub, and compares both. It sends a command
from the hub to the edge, shows what a deadband saves, and ends with the answer
of "hub reconcile". The exit code is 0 only if both hold exactly what was
published, in order, and the edge has the price and answers.

The hub program is taken from the directory of this one, or built from source
with the go command.`
	return c
}
