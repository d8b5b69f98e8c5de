// Package help turns the help texts of a program into a page of the manual.
package help

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Commands returns a table of a program's commands, and the help of each.
func Commands(root *cobra.Command) string {
	var table, sections strings.Builder
	table.WriteString("| command | purpose |\n|---|---|\n")
	var add func(*cobra.Command)
	add = func(c *cobra.Command) {
		name := c.CommandPath()
		fmt.Fprintf(&table, "| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), c.Short)
		help := strings.TrimSpace(c.Long)
		if help == "" {
			help = c.Short
		}
		help += "\n\nUsage: " + c.UseLine() + "\n"
		if flags := c.LocalFlags().FlagUsagesWrapped(140); flags != "" {
			help += "\n" + flags
		}
		fmt.Fprintf(&sections, "\n## %s\n\n```text\n%s```\n", name, help)
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() && sub.Name() != "completion" { // that one is cobra's own
				add(sub)
			}
		}
	}
	add(root)
	return table.String() + sections.String()
}
