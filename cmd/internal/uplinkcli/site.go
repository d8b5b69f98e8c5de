package uplinkcli

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
)

// SiteCommands returns `hub join`, `hub plan` and `hub leave`.
func SiteCommands(f *cli.Flags) []*cobra.Command {
	return []*cobra.Command{siteJoinCommand(f), PlanCommand(f, config.Hub), leaveCommand(f)}
}

func siteJoinCommand(f *cli.Flags) *cobra.Command {
	var flags joinFlags
	var logs bool
	c := &cobra.Command{
		Use:   "join [TOKEN]",
		Short: "Make this hub a site of the head office that has invited it",
		Long: `Make this hub a site of the head office that has invited it. "hub invite" prints the
token there. It may also be in a file (--token-file, - for standard input) or in the
environment variable PETIOLE_JOIN.

The hub must run. In a cluster, run the command once, on any node. If the response of
head office is lost, the same command can be repeated.

The command prints the plan: what crosses the link. Head office may change it later,
unless you pass --ask. At a single hub, --deny keeps subjects out of every plan.`,
		Args: cobra.ArbitraryArgs, // a mail program may have split the token into several words
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			q := uplink.JoinRequest{Timeout: flags.patience}
			if q.Choices, err = flags.read(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("logs") {
				q.Choices.Logs = &logs
			}
			if q.Token, err = givenToken(cmd, args, flags.file); err != nil {
				return err
			}
			return joinSite(f, cmd, &q)
		},
	}
	flags.addTo(c, config.Hub)
	c.Flags().BoolVar(&logs, "logs", false, "let head office read this hub's log, and keep its warnings and crashes")
	return c
}

func joinSite(f *cli.Flags, cmd *cobra.Command, q *uplink.JoinRequest) error {
	ctx, cancel := admin.WithPatience(cmd.Context(), q.Timeout+cli.ReconfigureTimeout)
	defer cancel()
	var r uplink.JoinResult
	if err := f.DoContext(ctx, cmd, uplink.JoinCommand, q, &r); errors.Is(err, admin.ErrNotRunning) {
		return fmt.Errorf("a hub joins while it runs, and the invitation is still valid: %w", err)
	} else if err != nil {
		return err
	}
	warnOfResend(cmd, config.Hub, countText(r.Resent))
	warnOfRebuilt(cmd, config.Hub, r.Rebuilt)
	if r.Former != "" && r.Former != r.Name {
		warnOfNewName(cmd, config.Hub, r.Former, r.Name)
	}
	out := cmd.OutOrStdout()
	if r.Link.Connected {
		fmt.Fprintf(out, "joined as %s, and linked to head office %s\n", r.Name, r.Link.Hub)
	} else {
		fmt.Fprintf(out, "joined as %s; the site links as soon as it can (%s)\n", r.Name, cmp.Or(r.Link.Error, "no answer yet"))
	}
	writePlan(out, config.Hub, r.Plan)
	return nil
}

func leaveCommand(f *cli.Flags) *cobra.Command {
	var q uplink.LeaveRequest
	c := &cobra.Command{
		Use:   "leave",
		Short: "End this site's link to head office",
		Long: `End this site's link to head office. The hub keeps its edges and its streams, but its
imports are deleted. The command refuses while messages wait for head office.

The hub keeps its key, so if it joins the same head office again, nothing arrives twice.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var name string
			if err := f.Reconfigure(cmd, uplink.LeaveCommand, q, &name); err != nil {
				return err
			}
			word := escape.ShellWord(name)
			fmt.Fprintf(cmd.OutOrStdout(), "left head office; run `hub edges revoke %s` there, or `hub edges replace %[1]s` to join again\n", word)
			return nil
		},
	}
	c.Flags().BoolVar(&q.Force, "force", false, "leave even while messages wait")
	return c
}
