package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// helpAll is the flag that prints the whole help of a command with a short one.
const helpAll = "help-all"

// shortenHelp makes --help print a short text, and adds --help-all. Subcommands keep their help.
func shortenHelp(c *cobra.Command, text func() string) {
	c.Flags().BoolFunc(helpAll, "print the help with all flags", func(string) error {
		return c.Flags().Set("help", "true")
	})
	whole := c.HelpFunc()
	c.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd != c || c.Flags().Changed(helpAll) {
			whole(cmd, args)
			return
		}
		fmt.Fprintf(c.OutOrStdout(), "%s\nAll flags: %s --%s\n", text(), c.CommandPath(), helpAll)
	})
}

// ShowOnlyFlags makes a command's --help list only these flags, and --help-all the others too.
func ShowOnlyFlags(c *cobra.Command, names ...string) {
	shown := new(pflag.FlagSet)
	for _, name := range names {
		shown.AddFlag(c.Flags().Lookup(name))
	}
	shortenHelp(c, func() string {
		return fmt.Sprintf("%s\n\nUsage:\n  %s\n\nCommon flags:\n%s", c.Long, c.UseLine(), shown.FlagUsagesWrapped(ScreenWidth))
	})
}
