package main

import (
	"testing"

	"petiole/cmd/internal/cli"
	"petiole/internal/testkit/markdown"
	"petiole/internal/testkit/markdown/help"
)

func TestManualHasTheCommands(t *testing.T) {
	markdown.Generated(t, "../../docs/reference/commands-hub.md", "commands", help.Commands(cli.Command(program()), ""))
}

func TestHelpFitsOneScreen(t *testing.T) { help.CheckBrief(t, cli.Command(program())) }
