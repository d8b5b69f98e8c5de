package main

import (
	"testing"

	"petiole/internal/cli"
	"petiole/internal/testkit/markdown"
)

func TestManualHasTheCommands(t *testing.T) {
	markdown.Generated(t, "../../docs/commands-hub.md", "commands", markdown.Commands(cli.Command(program())))
}
