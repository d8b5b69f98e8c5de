package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
)

// guesses lists what people type for a command. A row applies to the program that has the command.
var guesses = []struct {
	command, args string
	typed         []string
}{
	{"", "-c FILE", []string{"serve", "server", "start", "run"}},
	{"", "--version", []string{"version"}},
	{"", "--signal term", []string{"stop"}},
	{"status", "", []string{"info", "streams", "sinks"}},
	{"status", "--check", []string{"health"}},
	{"init", "", []string{"setup", "config", "configure", "postgres", "sink"}},
	{"tail", "STREAM", []string{"sub", "subscribe", "messages", "read", "cat"}},
	{"invite", "NAME", []string{"add", "token", "edges add", "edges create", "edges new", "edges invite"}},
	{"edges", "", []string{"ls", "list", "edges ls", "edges list", "edges status", "fleet ls", "fleet list", "fleet status"}},
	{"edges label", "", []string{"rename", "edges rename"}},
	{"edges revoke", "NAME", []string{"edges remove", "edges rm", "edges delete"}},
	{"edges set", "NAME", []string{"edges edit", "edges update"}},
	{"edges show", "NAME", []string{"edges info", "edges get"}},
}

// suggest returns a hint for a word that is no subcommand of cmd, or "".
func suggest(cmd *cobra.Command, typed string) string {
	if meant := meaning(cmd, typed); meant != "" {
		return fmt.Sprintf("; did you mean %q?", meant)
	}
	return ""
}

// meaning tries the table, the commands further down, the spelling, and then the name of an edge.
func meaning(cmd *cobra.Command, typed string) string {
	_, words, _ := strings.Cut(cmd.CommandPath()+" "+typed, " ")
	for _, g := range guesses {
		if !slices.Contains(g.typed, words) {
			continue
		}
		if meant, rest, err := cmd.Root().Find(strings.Fields(g.command)); err == nil && len(rest) == 0 {
			return strings.TrimSpace(meant.CommandPath() + " " + g.args)
		}
	}
	for _, below := range allCommands(cmd) {
		if below.Name() == typed && below.IsAvailableCommand() {
			return below.CommandPath()
		}
	}
	if near := cmd.SuggestionsFor(typed); len(near) > 0 {
		return near[0]
	}
	if cmd.Name() == "edges" {
		return cmd.CommandPath() + " show " + escape.ShellWord(typed)
	}
	return ""
}
