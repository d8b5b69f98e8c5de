package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/internal/config/input"
	"petiole/internal/fleet/invite"
	"petiole/node"
)

// inviteFlags holds the flags that `hub invite` and `hub edges replace` share.
type inviteFlags struct {
	planning.InviteRequest
	given rightsFlags // send converts them into the request's Rights
}

// inviteCommand returns `hub invite`.
func inviteCommand(f *cli.Flags) *cobra.Command {
	i := &inviteFlags{}
	var list string
	c := &cobra.Command{
		Use:   "invite NAME",
		Short: "Invite an edge: print the command with which it joins this hub",
		Long: `Invite an edge: print the command with which it joins this hub.

  hub invite store-42                                 with its group's plan from the fleet file
  hub invite store-42 --export 'pos.>=SALES'          export the edge's pos.> to the hub's SALES
  hub invite store-42 --export 'pos.>,stock.*=SALES'  the same, for several subjects
  hub invite store-42 --streams SALES,STORE_42_*      allow these streams; the edge configures its exports
  hub invite store --count 400 --export 'pos.>=SALES' --prefix 'store-{n}' > tokens
  hub invite --names shops.csv --export 'pos.>=SALES' --prefix '{name}' > tokens
  hub invite store-42 --prefix '{name}' --up 'alarm.>' --down 'cmd.>' --import KV_CONFIG

"hub edges set" and "hub fleet apply" change these settings later.

The printed command works once, by default for a day. It contains the hub's address
and certificate fingerprint. Keep it as secret as a password until it is used.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("names") {
				return oneName(cmd, args)
			}
			if len(args) > 0 || cmd.Flags().Changed("count") {
				return usage("--names replaces NAME and --count: leave these out")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				i.Name = args[0]
			} else if i.Names, err = readNames(cmd, list); err != nil {
				return err
			}
			if cmd.Flags().Changed("count") && i.Count < 1 {
				return usage("--count %d: accepted: 1 to %d", i.Count, planning.MaxInvited)
			}
			return i.send(cmd, f)
		},
	}
	i.define(c)
	c.Flags().IntVar(&i.Count, "count", 0, "invite `n` edges, named NAME-1, NAME-2 and so on, skipping names in use; {n} in other flags is the number")
	c.Flags().StringVar(&list, "names", "", "invite the edges listed in a `file`: one name per line, or CSV with a column \"name\" (default: the first column); {name} in other flags is the name")
	cli.ShowOnlyFlags(c, "export", "prefix", "import", "up", "down", "names", "url")
	return c
}

// replaceCommand returns `hub edges replace`.
func replaceCommand(f *cli.Flags) *cobra.Command {
	i := &inviteFlags{Replace: true}
	c := &cobra.Command{
		Use:   "replace NAME",
		Short: "Invite new hardware that takes the name and the rights of an edge",
		Long: `Invite new hardware that takes the name and the rights of an edge, and print the
command with which it joins. The current edge keeps its access until then. Its messages
stay at the hub, and the new edge's messages are added to them.

  hub edges replace store-42 --collect                 the old computer still works
  hub edges replace store-42 --close 'did not boot'    it has not run since it was shut down

A flag such as --export or --up replaces all entries of its kind. An entry keeps its prefix
and the options that you do not give. The current hardware may also use the invitation.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			i.Name = args[0]
			if err := checkClose(cmd, i.Close); err != nil {
				return err
			}
			if i.Collect && i.Close != "" {
				return usage("--collect is for a computer that works, and --close for a dead one: leave out one of them")
			}
			return i.send(cmd, f)
		},
	}
	i.define(c)
	c.Flags().BoolVar(&i.Collect, "collect", false, "let the old computer deliver after the join, until it stops with nothing left, for at most seven days")
	c.Flags().StringVar(&i.Close, "close", "", "sign off with this `reason` that the old computer has taken no messages since it left")
	cli.ShowOnlyFlags(c, "collect", "close", "yes", "url", "expires", "json")
	return c
}

// revokeCommand returns `hub edges revoke`.
func revokeCommand(f *cli.Flags) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke an invited edge's access to the hub",
		Long: `Revoke an invited edge's access to the hub, or withdraw its invitation if it has not
joined yet. Its link closes at once. The edge keeps serving its clients and keeps its
messages; "hub invite NAME" admits it again. If it has a backlog, "hub status --check"
fails for a day, or until "hub edges forget NAME".`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkClose(cmd, reason); err != nil {
				return err
			}
			command, request := upkeep.RevokeCommand, any(args[0])
			if reason != "" {
				command, request = upkeep.RevokeSignedCommand, upkeep.SignedRevocation{Name: args[0], Reason: reason}
			}
			var done upkeep.Revocation
			if err := f.Do(cmd, command, request, &done); err != nil {
				return err
			}
			writeRevocation(cmd.OutOrStdout(), done, args[0])
			return nil
		},
	}
	c.Flags().StringVar(&reason, "close", "", "sign off with this `reason` that the computer has taken no messages since it left, as when a shop closes for good")
	return c
}

// checkClose checks the reason of --close, if that is given.
func checkClose(cmd *cobra.Command, reason string) error {
	if !cmd.Flags().Changed("close") {
		return nil
	}
	return commands.CheckReason(reason)
}

func oneName(cmd *cobra.Command, args []string) error {
	if len(args) > 1 && cmd.Flags().Changed("reduce") {
		return usage("%s needs one edge name, not %d: put the rule of --reduce in quotes", cmd.CommandPath(), len(args))
	}
	if len(args) != 1 {
		return usage("%s needs one edge name, not %d", cmd.CommandPath(), len(args))
	}
	return nil
}

func (i *inviteFlags) define(c *cobra.Command) {
	i.given.define(c)
	defineIntent(c, &i.Intent)
	fl := c.Flags()
	fl.StringVar(&i.Account, "account", "", "hub `account` that owns the streams")
	i.Valid = 24 * time.Hour
	fl.Var((*input.DurationFlag)(&i.Valid), "expires", "`duration` for which the invitation is valid, such as 2h or 30d")
	fl.Var((*input.ListFlag)(&i.URLs), "url", "`address` at which edges reach the hub, host or host:port; may be repeated (default: this machine's addresses)")
	fl.Bool("json", false, "print JSON")
}

// send sends the request to the running hub and prints the issued invitations.
func (i *inviteFlags) send(cmd *cobra.Command, f *cli.Flags) error {
	i.given.warn(cmd)
	rights, err := i.given.invitation()
	if err != nil {
		return err
	}
	rights.Account = i.Account
	i.Rights, i.Expected = rights, i.given.expect
	i.Options = i.given.options()
	var got planning.InviteResponse
	if err := f.Do(cmd, i.Command(), &i.InviteRequest, &got); err != nil {
		return err
	}
	cli.WriteLines(cmd.ErrOrStderr(), "hub: ", append(rights.RuleBypasses(), got.Warnings...))
	writeSignedFrom(cmd.ErrOrStderr(), "hub: ", got.ClosedFrom, time.Local)
	writeRiskyChanges(cmd.ErrOrStderr(), "hub: ", change.Warnings(got.RiskyChanges))
	writeOutcome(cmd, i.Intent)
	if asJSON, _ := cmd.Flags().GetBool("json"); asJSON {
		return cli.WriteJSON(cmd.OutOrStdout(), got)
	}
	writeChanges(cmd.OutOrStdout(), got.Plans)
	if got.Guess {
		fmt.Fprintf(cmd.ErrOrStderr(), "hub: edges will look for this hub at %s; if they reach it elsewhere, say where with --url\n", strings.Join(got.URLs, ", "))
	}
	for _, t := range got.Tokens {
		writeToken(cmd.ErrOrStderr(), t.Name, t.NameToken)
	}
	return writeJoinCommands(cmd.OutOrStdout(), got.Tokens, i.Count > 0 || len(i.Names) > 0)
}

// writeJoinCommands prints the join command for each edge. If named is true, it appends the edge's name as a
// shell comment.
func writeJoinCommands(out io.Writer, tokens []planning.Invitation, named bool) error {
	for _, t := range tokens {
		line := node.CommandName(config.Edge) + " join " + t.Token
		if named {
			line += "  # " + t.Name
		}
		if _, err := fmt.Fprintln(out, line); err != nil {
			return err
		}
	}
	return nil
}

// exportFlag collects the values of --export.
type exportFlag []invite.Export

func (x *exportFlag) String() string { return "" }
func (x *exportFlag) Type() string   { return "export" }

func (x *exportFlag) Set(text string) error {
	one, err := invite.ParseExport(text)
	if err == nil {
		*x = append(*x, one)
	}
	return err
}

// writeToken tells the operator an edge's token, unless that is empty.
func writeToken(out io.Writer, name, token string) {
	if token != "" {
		fmt.Fprintf(out, "hub: {name} is %s for %q\n", token, name)
	}
}

func writeRevocation(out io.Writer, r upkeep.Revocation, name string) {
	switch {
	case r.Before:
		fmt.Fprintf(out, "%q was revoked before\n", name)
	case r.Edge || !r.Invitation:
		fmt.Fprintf(out, "revoked %q: the hub closes its link and refuses the device; the messages at the hub stay\n", name)
	}
	if r.Closed {
		fmt.Fprintln(out, "its time since it left is closed, unless its computer dials again")
	}
	writeSignedFrom(out, "", r.ClosedFrom, time.Local)
	if r.Unsent > 0 {
		fmt.Fprintf(out, "%d of its messages have not reached the hub, or await their summary. If the machine is still yours, run `hub edges collect %s`, and leave it on until they have arrived\n", r.Unsent, escape.ShellWord(name))
	}
	if r.Invitation {
		fmt.Fprintf(out, "withdrew the invitation for %q\n", name)
	}
}
