package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

// setCommand returns `hub edges set`.
func setCommand(f *cli.Flags) *cobra.Command {
	var (
		flags          rightsFlags
		req            planning.SetRequest
		asJSON, remove bool
	)
	c := &cobra.Command{
		Use:   "set NAME|PATTERN",
		Short: "Change the exports, imports, live subjects or rights of invited edges",
		Long: `Change the plan and the rights of invited edges and of open invitations. In a pattern, *
matches any characters. The command changes all that match, or none.

  hub edges set 'store-*' --down 'cmd.>'                 add an entry, or replace those that it overlaps
  hub edges set 'store-*' --import 'JOBS:jobs.{name}.>'  {name} is each edge's name, {n} its number
  hub edges set store-42 --export 'pos.>=SALES'
  hub edges set 'store-*' --export 'pos.>=HOURLY' --reduce 'every=1h fields=Total stats=sum'
  hub edges set 'store-*' --rate 64kbit/s --monthly 100MB
  hub edges set 'store-*' --expect '1h Mon-Sat 08:00-20:00'
  hub edges set plant-7 --export 'plant.vib.>=VIB' --reduce every=1m --inside
  hub edges set store-42 --remove --down 'cmd.>'

An option applies to all entries, unless each entry is followed by its own value.
--dry-run says what would happen, and "hub fleet undo" takes a change back.

Without --prefix a new entry gets the edge's prefix. Linked edges get the change at once,
and others when they return. "hub edges show NAME" says whether an edge has applied it.`,
		Args: oneName,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			e := &req.Edit
			*e = flags.options()
			e.Remove = remove
			if !e.Remove {
				flags.warn(cmd)
			}
			if e.Entries, err = flags.entries(); err != nil {
				return err
			}
			switch {
			case e.Reduce != nil && e.Remove:
				return usage("--remove would end the whole export: leave out --reduce for that, or end only its rule with --reduce none")
			case e.RawTo != nil && e.Remove:
				return usage("--remove would end the whole export: leave out --raw-to for that, or end only its second stream with --raw-to none")
			case e.Prefix != nil && len(e.Entries.Exports)+len(flags.up)+len(flags.down) == 0 && !isSet(e.Deliver):
				return usage("--prefix applies to the entries of this command: name those with --export, --up or --down")
			case e.Entries.Empty() && e.Manage == nil && e.HubAPI == nil && e.Rate == nil && e.Monthly == nil && e.Linger == nil && flags.expect == nil && (!req.Force || e.Remove):
				return usage("name what is to change, such as --down 'cmd.>'; `%s --help` lists the flags", cmd.CommandPath())
			}
			req.Pattern, req.Expect = args[0], flags.expect
			if req.Expect != nil && e.Remove {
				req.Expect, e.PerExport = &plan.Expect{}, nil
			}
			var results []planning.SetResult
			if err := f.Do(cmd, req.Command(), &req, &results); err != nil {
				return err
			}
			defer writeOutcome(cmd, req.Intent)
			if asJSON {
				writeRiskyChanges(cmd.ErrOrStderr(), "", change.Warnings(riskyChangesOf(results)))
				return cli.WriteJSON(cmd.OutOrStdout(), results)
			}
			for _, r := range results {
				writeToken(cmd.ErrOrStderr(), r.Name, r.NameToken)
			}
			writeResults(cmd.OutOrStdout(), results)
			return nil
		},
	}
	flags.define(c)
	defineIntent(c, &req.Intent)
	c.Flags().BoolVar(&remove, "remove", false, "remove the named entries and rights")
	c.Flags().BoolVar(&req.Force, "force", false, "end rules, and exports whose messages may still wait; send the plan even if it is unchanged")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// maxShown is the number of edges whose changes `hub edges set` lists. Of the others it prints only
// the notes, each text once.
const maxShown = 3

func writeResults(out io.Writer, results []planning.SetResult) {
	var edges, invitations int
	var notes []string
	noted := map[string][]string{} // the names of the unlisted edges that have each note
	for _, r := range results {
		if !r.Changed {
			continue
		}
		if r.Invitation {
			invitations++
			r.Name += " (invitation)"
		} else {
			edges++
		}
		switch n := edges + invitations; {
		case n <= maxShown:
			fmt.Fprintln(out, r.Name)
			cli.WriteLines(out, "  ", slices.Concat(r.Changes, r.Notes))
		case n == maxShown+1:
			fmt.Fprintln(out, "...")
			fallthrough
		default:
			for _, note := range r.Notes {
				if noted[note] == nil {
					notes = append(notes, note)
				}
				noted[note] = append(noted[note], r.Name)
			}
		}
	}
	for _, note := range notes {
		names := noted[note]
		if len(names) > 1 {
			names[0] += fmt.Sprintf(" and %d more", len(names)-1)
		}
		cli.WriteLines(out, "", []string{names[0] + ": " + note})
	}
	writeRiskyChanges(out, "", change.Warnings(riskyChangesOf(results)))
	fmt.Fprintf(out, "edges changed: %d, invitations changed: %d, unchanged: %d\n", edges, invitations, len(results)-edges-invitations)
}

func riskyChangesOf(results []planning.SetResult) (riskyChanges []registry.RiskyChange) {
	for _, r := range results {
		riskyChanges = append(riskyChanges, r.RiskyChanges...)
	}
	return riskyChanges
}
