package uplinkcli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
)

// siteWords turns the constant texts about an edge's plan into those about a site's.
var siteWords = strings.NewReplacer("edge plan", "hub plan", "edge", "site", "The hub", "Head office", "the hub", "head office")

func wordsOf(p config.Program, text string) string {
	if p == config.Hub {
		return siteWords.Replace(text)
	}
	return text
}

// PlanCommand returns `edge plan` or `hub plan`.
func PlanCommand(f *cli.Flags, p config.Program) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use:   "plan",
		Short: wordsOf(p, "Show what the hub has set for this edge"),
		Long: wordsOf(p, `Show the hub's plan for this edge: its exports, imports and live subjects, the parts
that this edge refuses, and a new plan that waits for "edge plan accept".`),
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := &uplink.PlanReport{}
			err := f.Do(cmd, uplink.PlanCommand, nil, r)
			if errors.Is(err, admin.ErrNotRunning) && p == config.Edge { // the edge is stopped, so read the accepted plan from its store
				var cfg *config.Config
				if cfg, err = f.Load(cmd); err == nil {
					r, err = uplink.ReportPlan(cfg)
				}
			}
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			if asJSON {
				return cli.WriteJSON(out, r)
			}
			writePlan(out, p, r)
			switch {
			case r.Waiting != nil:
				writeChanges(out, p, r)
				fmt.Fprintf(out, "To apply it, run `%s accept %s`.\n", cmd.CommandPath(), r.Latest.ID)
			case r.Latest.State == plan.Applied && r.Latest.Reason != "":
				fmt.Fprintf(out, wordsOf(p, "The passwords of the hub's plan are not applied: %s.\n"), r.Latest.Reason)
			case r.Latest.Reason != "":
				fmt.Fprintf(out, wordsOf(p, "The hub's latest plan is not applied: %s.\n"), r.Latest.Reason)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	c.AddCommand(acceptCommand(f, p))
	return c
}

func acceptCommand(f *cli.Flags, p config.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "accept [ID]",
		Short: wordsOf(p, "Show and apply the plan that waits for this edge's owner"),
		Long: wordsOf(p, `Show and apply the plan that waits for this edge's owner. The edge has to run. The
command fails if the plan is not the one with the ID, or without an ID the one last shown.`),
		Args: func(cmd *cobra.Command, args []string) error {
			return node.Exit(node.ExitUsage, cobra.MaximumNArgs(1)(cmd, args))
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var before, after uplink.PlanReport
			if err := f.Do(cmd, uplink.PlanCommand, nil, &before); err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			if before.Waiting == nil && len(args) == 0 {
				fmt.Fprintln(out, "no plan waits")
				return nil
			}
			if len(args) == 0 && before.Shown != "" && before.Shown != before.Latest.ID {
				writeChanges(out, p, &before)
				return fmt.Errorf("the hub has changed the plan since it was last shown; to apply this one, run `%s %s`", cmd.CommandPath(), before.Latest.ID)
			}
			id := append(args, before.Latest.ID)[0]
			if err := f.Reconfigure(cmd, uplink.AcceptPlanCommand, id, &after); err != nil {
				return err
			}
			fmt.Fprintf(out, "accepted plan %s\n", after.Latest.ID)
			if after.Created != "" {
				fmt.Fprintf(out, "created %s with `plan: accept`\n", after.Created)
			}
			writePlan(out, p, &after)
			return nil
		},
	}
}

// writePlan prints the accepted plan, and how the edge treats later ones.
func writePlan(out io.Writer, p config.Program, r *uplink.PlanReport) {
	switch {
	case r.Plan == nil:
		fmt.Fprintf(out, wordsOf(p, "The hub's plan cannot be read from %s. The hub sends it again when the edge links.\n"), config.PlanFile)
	case len(r.Plan.Lines()) == 0:
		fmt.Fprintln(out, wordsOf(p, "The hub's plan for this edge is empty."))
	default:
		fmt.Fprintln(out, wordsOf(p, "The hub's plan for this edge:"))
		cli.WriteLines(out, "  ", r.Plan.Lines())
	}
	cli.WriteRefusals(out, wordsOf(p, "This edge refuses:"), r.Refused)
	if r.Warning != "" {
		fmt.Fprintf(out, "Warning: %s.\n", r.Warning)
	}
	if r.Consent == plan.Accept {
		fmt.Fprintln(out, "Later plans are accepted without asking; `link { plan: ask }` changes that.")
	} else {
		fmt.Fprintf(out, "Later plans wait for `%s plan accept`.\n", node.CommandName(p))
	}
}

// writeChanges prints how the plan that awaits the owner's consent differs from the plan in effect.
func writeChanges(out io.Writer, p config.Program, r *uplink.PlanReport) {
	var before []string
	if r.Plan != nil {
		before = r.Plan.Lines()
	}
	fmt.Fprintln(out, "\nA new plan waits:")
	cli.WriteLines(out, "  ", plan.Changes(before, r.Waiting.Lines()))
	cli.WriteRefusals(out, wordsOf(p, "This edge would refuse:"), r.WouldRefuse)
}
