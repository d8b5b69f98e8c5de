package main

import (
	"os"
	"testing"

	"petiole/cmd/internal/cli"
	"petiole/internal/testkit/markdown"
	"petiole/internal/testkit/markdown/help"
)

func TestManualHasTheCommands(t *testing.T) {
	hubPage, err := os.ReadFile("../../docs/reference/commands-hub.md")
	if err != nil {
		t.Fatal(err)
	}
	markdown.Generated(t, "../../docs/reference/commands-edge.md", "commands", help.Commands(cli.Command(program()), string(hubPage)))
}

func TestHelpFitsOneScreen(t *testing.T) { help.CheckBrief(t, cli.Command(program())) }
