// Package help turns the help texts of a program into a page of the manual, and checks them.
package help

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Commands returns a table of a program's commands, and the help of each.
// If hubPage, the text of the hub's page, has the same help for a command, the table links there.
func Commands(root *cobra.Command, hubPage string) string {
	asHub := strings.NewReplacer("edge", "hub").Replace
	hubPage = asHub(hubPage)
	var table, sections strings.Builder
	table.WriteString("| command | purpose |\n|---|---|\n")
	var listed []*cobra.Command
	var add func(*cobra.Command)
	add = func(c *cobra.Command) {
		name := c.CommandPath()
		section := fmt.Sprintf("\n## %s\n\n```text\n%s```\n", name, helpOf(c, listed))
		link := "#" + strings.ReplaceAll(name, " ", "-")
		if strings.Contains(hubPage, asHub(section)) {
			link = "commands-hub.md" + asHub(link)
		} else {
			sections.WriteString(section)
		}
		fmt.Fprintf(&table, "| [`%s`](%s) | %s |\n", name, link, c.Short)
		listed = append(listed, c)
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() && sub.Name() != "completion" { // that one is cobra's own
				add(sub)
			}
		}
	}
	add(root)
	return table.String() + sections.String()
}

// helpOf returns a command's description, usage and flags.
func helpOf(c *cobra.Command, earlier []*cobra.Command) string {
	var usage strings.Builder
	usage.WriteString(strings.TrimSuffix(c.UseLine(), " [flags]"))
	for _, name := range commonFlags {
		if f := c.LocalFlags().Lookup(name); f != nil && isCommon(f) {
			usage.WriteString(" [--" + name + "]")
		}
	}
	help := cmp.Or(strings.TrimSpace(c.Long), c.Short) + "\n\nUsage: " + usage.String() + "\n"
	if flags := flagsOf(c, earlier); flags != "" {
		help += "\n" + flags
	}
	return help
}

// commonFlags appear only in the line of usage. The pages' introductions explain them.
var commonFlags = []string{"json", "hub", "hub-ca"}

// isCommon reports whether f is one of commonFlags. A --json with a text of its own is not.
func isCommon(f *pflag.Flag) bool {
	return slices.Contains(commonFlags, f.Name) && (f.Name != "json" || f.Usage == "print JSON")
}

// ownFlags returns the flags of c without the common ones.
func ownFlags(c *cobra.Command) *pflag.FlagSet {
	own := new(pflag.FlagSet)
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !isCommon(f) {
			own.AddFlag(f)
		}
	})
	return own
}

// manyFlags is the number of common flags from which a command refers to an earlier one.
const manyFlags = 20

// flagsOf lists a command's flags, without those that it shares with a similar command.
func flagsOf(c *cobra.Command, earlier []*cobra.Command) string {
	const width = 140
	for _, other := range earlier {
		own, shared := flagsBeyond(c, other)
		if shared < manyFlags {
			continue
		}
		var except []string
		lacked, _ := flagsBeyond(other, c)
		lacked.VisitAll(func(f *pflag.Flag) { except = append(except, "--"+f.Name) })
		text := fmt.Sprintf("It takes the flags of %q", other.CommandPath())
		if len(except) > 0 {
			text += " (without " + strings.Join(except, ", ") + ")"
		}
		return text + ", and:\n\n" + own.FlagUsagesWrapped(width)
	}
	return ownFlags(c).FlagUsagesWrapped(width)
}

// flagsBeyond returns the flags of c that other lacks, and counts the rest.
func flagsBeyond(c, other *cobra.Command) (own *pflag.FlagSet, shared int) {
	own = new(pflag.FlagSet)
	ownFlags(c).VisitAll(func(f *pflag.Flag) {
		if same := other.LocalFlags().Lookup(f.Name); same != nil && same.Usage == f.Usage {
			shared++
		} else {
			own.AddFlag(f)
		}
	})
	return own, shared
}

// CheckBrief checks that a program's --help fits 30 lines of 100 columns, and lists each command.
func CheckBrief(t *testing.T, root *cobra.Command) {
	t.Helper()
	var out strings.Builder
	root.SetOut(&out)
	root.SetArgs([]string{"--help"})
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	text := out.String()
	if strings.Count(text, "\n") > 30 || regexp.MustCompile(`.{101}`).MatchString(text) {
		t.Errorf("the help does not fit:\n%s", text)
	}
	for _, c := range root.Commands() {
		if c.IsAvailableCommand() && !regexp.MustCompile(`[ ,] `+c.Name()+`(  |,|\n)`).MatchString(text) {
			t.Errorf("the help lacks %s", c.Name())
		}
	}
}
